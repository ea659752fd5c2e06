"""The features of each cluster version, as an upgrade checks them.

Each version's features are used as soon as the cluster has that version, and their data must survive each later step.
"""

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import objects
from cluster import MANAGERS, RUNNERS, Cluster
from harness import Features, progress, require, until
from reasons import Version5
from saves import Version4

IDLE = {"command": "/bin/sleep", "args": ["100000"], "mailbox": {"ack_seconds": 600}}

# Each spec uses another feature of cluster version 2.
SPECS: dict[str, dict[str, Any]] = {
    "ledger": {**IDLE, "keyed": True},
    "report": {"kind": "job", "command": "/bin/true", "schedule": "*/5 * * * * *"},
    "sleeper": {**IDLE, "sleep_after_seconds": 1},
    "elastic": {**IDLE, "replicas": 2, "autoscale": {"min": 1, "target": 1}},
}

# The process of this agent was started by the old release.
OLD_AGENT = f"on-{RUNNERS[0]}"

LOCAL_CALL = (
    'curl -sS --fail-with-body --noproxy "*" --unix-socket "$QUORATE_API_SOCKET" -H "Authorization: Bearer $QUORATE_API_TOKEN" '
    '-H "Content-Type: application/json" --data "$1" "http://localhost/v1/$0" 2>&1'
)


def contains(whole: object, part: object) -> bool:
    """Whether a JSON value has all fields of another. The cluster adds defaults to a spec."""
    if isinstance(whole, dict) and isinstance(part, dict):
        return all(contains(whole.get(key), value) for key, value in part.items())
    return whole == part


class Version2(Features):
    """Commits, keys, timers, schedules and sleep, through a binary's command line and the local API of running agents."""

    def __init__(self, cluster: Cluster, binary: Path) -> None:
        self._cluster = cluster
        self._cli = partial(cluster.cli, binary)
        self._wait_for_replicas = partial(objects.wait_for_replicas, cluster)

    def _deploy(self, name: str) -> None:
        spec = self._cluster.directory / f"{name}.json"
        spec.write_text(json.dumps({"name": name, **SPECS[name]}))
        self._cli("agent", "deploy", "-f", spec)

    def _call(self, agent: str, path: str, body: object) -> Any:
        return json.loads(self._cli("agent", "exec", agent, "--", "/bin/sh", "-c", LOCAL_CALL, path, json.dumps(body)))

    def _receive(self, agent: str) -> Any:
        return until(f"{agent} has a message", lambda: self._call(agent, "hub/receive", {"wait_seconds": 5})["messages"])[0]

    def use(self) -> None:
        for name in SPECS:
            self._deploy(name)
        self._use_timer()
        self._use_key()
        self._use_schedule()
        self._use_sleep()
        progress("  commits, timers, keys, schedules, sleep and autoscaling work")

    def _use_timer(self) -> None:
        self._call(OLD_AGENT, "commit", {"timers": {"set": [{"name": "nudge", "after_seconds": 1}]}})
        fired = self._receive(OLD_AGENT)
        require(fired["kind"] == "timer" and fired["timer"]["name"] == "nudge", f"{fired} is not the timer's firing")
        self._call(OLD_AGENT, "commit", {"state": "nudged", "ack": [fired["number"]]})

    def _use_key(self) -> None:
        self._wait_for_replicas("ledger", "running")
        self._cli("hub", "send", "ledger@alice", "deposit")
        timers = {"set": [{"name": "audit", "after_seconds": 86400}]}
        for key, balance, send in (("alice", -5, [{"to": "ledger@bob"}]), ("bob", 5, [])):
            message = self._receive("ledger")
            require(message["key"] == key, f"{message} is not for the key {key}")
            self._call(
                "ledger", "commit", {"key": key, "state": balance, "ack": [message["number"]], "send": send, "timers": timers}
            )

    def _use_schedule(self) -> None:
        def has_run() -> bool:
            return any(
                run["due"] and run["result"] == "succeeded" for run in self._cluster.get("agents/report")["schedule"]["runs"]
            )

        until("a scheduled run has succeeded", has_run)
        self._cli("agent", "pause", "report")

    def _use_sleep(self) -> None:
        self._wait_for_replicas("sleeper", "sleeping")
        self._cli("hub", "send", "sleeper", "wake up")
        self._wait_for_replicas("sleeper", "running")
        self._call("sleeper", "commit", {"ack": [self._receive("sleeper")["number"]]})
        self._wait_for_replicas("sleeper", "sleeping")

        self._wait_for_replicas("elastic", "running", "sleeping")
        # Only messages with different ordering keys need more than one replica.
        for key in ("one", "two"):
            self._cli("hub", "send", "elastic", "work", "--key", key)
        self._wait_for_replicas("elastic", "running", "running")
        self._cli("hub", "mailbox", "purge", "elastic", "--yes")

    def require_kept(self) -> None:
        expected = {
            f"{OLD_AGENT}/state?replica=1": ("nudged", []),
            "ledger/state?key=alice": (-5, ["audit"]),
            "ledger/state?key=bob": (5, ["audit"]),
        }
        for manager in MANAGERS:
            for path, wanted in expected.items():
                read = self._cluster.get(f"agents/{path}", manager)
                found = (read["state"], [timer["name"] for timer in read["timers"]])
                require(found == wanted, f"manager {manager} has {found} at {path}, not {wanted}")
        self._wait_for_replicas("sleeper", "sleeping")


class Version3(Features):
    """Machines, the circuit breaker's hold, health checks without a port, draining, retries, keys over HTTP and namespaces."""

    SLOW_WORK: ClassVar[dict[str, dict[str, object]]] = {
        "drained": {"drain_seconds": 30},
        "retried": {"retry": {"first_delay_seconds": 2, "max_delay_seconds": 9, "timer_seconds": 60, "message_seconds": 5}},
        "patient": {"expose": {"timeout_seconds": 600}},
        "chatting": {"keyed": True, "expose": {"protocol": "keys"}},
    }

    def __init__(self, cluster: Cluster, binary: Path) -> None:
        self._cluster = cluster
        self._cli = partial(cluster.cli, binary)

    def _deploy(self) -> None:
        spec = self._cluster.directory / "checked.json"
        spec.write_text(json.dumps({"name": "checked", **IDLE, "expose": {"protocol": "http"}, "health": {"kind": "tcp"}}))
        self._cli("agent", "deploy", "-f", spec)

    def _slow_work(self) -> dict[str, Callable[[], object]]:
        def deploy(name: str) -> None:
            spec = self._cluster.directory / f"{name}.json"
            spec.write_text(json.dumps({"name": name, **IDLE, **self.SLOW_WORK[name]}))
            self._cli("agent", "deploy", "-f", spec)
            self._cli("agent", "stop", name)

        specs = {f"the spec of `{name}`": partial(deploy, name) for name in self.SLOW_WORK}
        return {**specs, "a token for keys": partial(self._cli, "token", "create", "europe", "--agent", "chatting@eu/*")}

    def _teams(self) -> dict[str, Callable[[], object]]:
        create = partial(self._cli, "token", "create")
        return {
            "a namespace": partial(self._cli, "namespace", "create", "team"),
            "a scoped token": partial(create, "team-ci", "--role", "operator", "--namespace", "team"),
            "a viewer with logs": partial(create, "team-reader", "--role", "viewer", "--logs"),
        }

    def _hold(self) -> None:
        self._cli("cluster", "liveness", "set", "--breaker-hold", "true")

    def _machines(self) -> set[str | None]:
        return {container.get("machine") for container in self._cluster.items("containers")}

    def use(self) -> None:
        self._deploy()
        self._cli("agent", "stop", "checked")
        self._hold()
        for step in (self._slow_work() | self._teams()).values():
            step()
        until("a runner has reported its machine", lambda: any(self._machines()))
        progress("  machines, the breaker's hold, health checks without a port and namespaces work")

    def require_kept(self) -> None:
        for manager in MANAGERS:
            require(
                self._cluster.get("cluster/liveness", manager)["windows"].get("breaker_hold"), f"manager {manager} does not hold"
            )
            require(
                self._cluster.get("agents/checked", manager)["spec"]["health"]["kind"] == "tcp", f"manager {manager} lost a check"
            )
            scopes = {one["name"]: one.get("scope") for one in self._cluster.get("tokens", manager)["items"]}
            require(contains(scopes, {"europe": {"keys": ["agent:chatting@eu/*"]}}), f"manager {manager} has the tokens {scopes}")
            tokens = {one["name"]: one for one in self._cluster.items("tokens", manager)}
            teams = {"team-ci": {"namespaces": ["team"]}, "team-reader": {"logs": True}}
            require(contains(tokens, teams), f"manager {manager} has the tokens {tokens}")
            require(self._cluster.get("namespaces/team", manager)["name"] == "team", f"manager {manager} lost a namespace")
            for name, fields in self.SLOW_WORK.items():
                spec = self._cluster.get(f"agents/{name}", manager)["spec"]
                require(contains(spec, fields), f"manager {manager} has {spec}")


# By cluster version. A new version needs an entry.
FEATURES: dict[int, Callable[[Cluster, Path], Features]] = {2: Version2, 3: Version3, 4: Version4, 5: Version5}
