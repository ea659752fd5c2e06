"""Objects of every kind under one prefix. Every name and every value contains the prefix, which is its mark."""

import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import until

from .api import UNPLACED, Api, archive, digest

OWN = "shop"
# Another namespace, a prefix without a namespace, and a prefix that nothing has.
FOREIGN, OUTSIDE, MISSING = "zebra", "yonder", "ghost"

BUNDLE_BYTES = len(archive(""))

RUNNING = {"on_disconnect": "at_least_once", "stop_grace_seconds": 1, "update": {"settle_seconds": 0}}


@dataclass(frozen=True)
class Objects:
    """A prefix, and the ids that the cluster chose for its objects."""

    prefix: str
    web_id: str
    keeper_id: str
    stored_id: str
    mover_id: str
    migration: str
    bundle: str
    checkpoint: int
    dead_letter: int
    message: int


NOTHING = Objects(
    prefix=MISSING,
    web_id="a-aaaaaaaazzzzc",
    keeper_id="a-aaaaaaaazzzze",
    stored_id="a-aaaaaaaazzzzg",
    mover_id="a-aaaaaaaazzzzi",
    migration="m-aaaaaaaazzzzy",
    bundle=digest(archive(MISSING)),
    checkpoint=900_000_001,
    dead_letter=900_000_002,
    message=900_000_003,
)


def script(prefix: str, *args: str) -> dict[str, Any]:
    """The fields of an agent that runs `agent.py`."""
    path = Path(__file__).with_name("agent.py")
    return RUNNING | {"command": sys.executable, "args": ["-u", str(path), prefix, *args]}


def populate(admin: Api, p: str, port: int) -> Objects:
    """The agents `web` and `keeper` of all prefixes run in the container with the label `side=shared`."""

    def deploy(name: str, spec: dict[str, Any]) -> str:
        marked = {"name": f"{p}-{name}", "labels": {"team": f"{p}-label"}, "env": {"MARK": f"{p}-variable"}}
        return admin.call("POST", "agents", marked | spec)["id"]

    admin.call("PUT", f"secrets/{p}-secret", f"{p}-password".encode())
    admin.call("PUT", f"secrets/{p}-spare", f"{p}-password".encode())
    admin.call("PUT", f"configs/{p}-config", f"{p}-setting".encode())
    admin.call("PUT", f"configs/{p}-spare", f"{p}-setting".encode())
    bundle = archive(f"{p}-file")
    assert admin.upload(bundle).status == 200

    shared = {"constraints": "side=shared"}
    inputs = {"secrets": [{"name": f"{p}-secret", "env": "SECRET"}], "configs": [{"name": f"{p}-config", "env": "SETTING"}]}
    web = deploy("web", script(p, str(port)) | shared | inputs | {"ports": [port], "expose": {"protocol": "http"}})
    keeper = deploy("keeper", script(p) | shared | {"keyed": True})
    mover = deploy("mover", RUNNING | {"command": "/bin/sleep", "args": ["86400"]})
    deploy("pending", UNPLACED | {"subscribe": [f"{p}.orders"], "bundles": {"code": digest(bundle)}})
    deploy("halted", UNPLACED | {"labels": {"halt": p}})

    stored = deploy("stored", UNPLACED)
    admin.call("PUT", f"agents/{p}-stored", UNPLACED | {"name": f"{p}-stored", "args": [f"{p}-argument"]})
    admin.call("POST", f"agents/{p}-stored/pause")
    saved = f"{p}-checkpoint".encode()
    checkpoint = admin.call("POST", f"agents/{p}-stored/checkpoints?replica=1&size={len(saved)}&sha256={digest(saved)}", saved)

    inbox = f"hub/inboxes/{p}-inbox"
    admin.call("PUT", inbox, {"subscribe": [f"{p}.news"]})
    dead = admin.call("POST", "hub/send", {"to": f"inbox:{p}-inbox", "text": f"{p}-rejected"})["number"]
    until("the message arrives", lambda: admin.call("POST", f"{inbox}/receive", {"after": 0, "wait_seconds": 5})["messages"])
    admin.call("POST", f"{inbox}/nack", {"numbers": [dead], "dead": True, "reason": f"{p}-objection"})
    message = admin.call("POST", "hub/send", {"to": f"inbox:{p}-inbox", "text": f"{p}-waiting"})["number"]
    admin.call("POST", "hub/send", {"to": f"topic:{p}.orders", "text": f"{p}-order"})

    for name in ("web", "keeper", "mover"):
        admin.wait_for(f"{p}-{name}", "running")
    until(f"{p}-web serves", lambda: admin.send("GET", f"agents/{p}-web/proxy/").status == 200)
    until(f"{p}-keeper has a timer", lambda: f"{p}-timer" in admin.send("GET", f"agents/{p}-keeper/state?key={p}-key").text)
    admin.call("POST", "hub/send", {"to": f"{p}-keeper@{p}-key", "text": f"{p}-letter"})
    migration = admin.call("POST", f"agents/{p}-mover/migrate", {})["id"]
    until(f"{p}-mover has moved", lambda: admin.get(f"migrations/{migration}")["step"] == "done")

    return Objects(
        prefix=p,
        web_id=web,
        keeper_id=keeper,
        stored_id=stored,
        mover_id=mover,
        migration=migration,
        bundle=digest(bundle),
        checkpoint=checkpoint["version"],
        dead_letter=admin.get(f"hub/dead-letters?name={p}-inbox")["items"][0]["number"],
        message=message,
    )


def entangle(admin: Api, p: str, port: int) -> None:
    """Relates a foreign prefix to the own objects, so that a view of these could name a foreign one."""
    admin.call("POST", "agents", UNPLACED | {"name": f"{p}-reader", "secrets": [{"name": f"{OWN}-secret"}]})
    admin.call("PUT", f"hub/inboxes/{p}-listener", {"subscribe": [f"{OWN}.quiet"]})
    admin.call("PUT", f"hub/inboxes/{OWN}-listener", {"subscribe": [f"{OWN}.quiet"]})
    # The foreign agent has this port, which is why the own one cannot be placed.
    admin.call("POST", "agents", UNPLACED | {"name": f"{OWN}-blocked-{port}", "constraints": "side=shared", "ports": [port]})
    admin.call("POST", "emergency-stops", {"selector": f"halt={p}", "reason": f"{p}-incident"})
    admin.call("POST", "gateway/tokens", {"name": f"{p}-caller", "agents": [f"{p}-*"]})


def values(objects: Objects) -> list[str]:
    """The names and values that an admin can read."""
    words = "web pending label variable argument output password setting file checkpoint page secret config key state timer"
    words += " letter inbox rejected objection incident caller reader listener"
    named = [f"{objects.prefix}-{word}" for word in words.split()]
    return [*named, f"{objects.prefix}.news", objects.web_id, objects.migration, objects.bundle]


def lasting(admin: Api, objects: Objects) -> dict[str, Any]:
    """The parts of the objects that only a request changes."""
    p = objects.prefix

    def listed(path: str, name: str, *fields: str) -> list[Any]:
        return [[one.get(field) for field in (name, *fields)] for one in admin.items(path) if p in one[name]]

    state = admin.get(f"agents/{p}-keeper/state?key={p}-key")
    return {
        "agents": listed("agents", "name", "id", "desired", "generation", "spec"),
        "secrets": listed("secrets", "name", "version"),
        "configs": listed("configs", "name", "version"),
        "mailboxes": listed("hub/mailboxes", "address", "waiting", "in_flight", "dead_letters", "subscriptions", "policy"),
        "dead letters": listed("hub/dead-letters", "mailbox", "number"),
        "migrations": listed("migrations", "agent_name", "id", "step"),
        "emergency stops": listed("emergency-stops", "reason", "id", "resumed_at"),
        "tokens": listed("tokens", "name", "id"),
        "namespaces": listed("namespaces", "name", "spec"),
        "checkpoints": [one["version"] for one in admin.items(f"agents/{p}-stored/checkpoints")],
        "keys": [one["key"] for one in admin.items(f"agents/{p}-keeper/keys")],
        "state": [state["version"], state["state"], state["timers"]],
        "bundle": admin.get(f"bundles/{objects.bundle}")["complete"],
    }
