"""The surfaces that only a running cluster shows: a manager, a runner and one agent."""

import http.client
import json
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

from fixtures.generator.processes import ANY_PORTS, Api, Process, archive, eventually, mock_engine, settings, upload

from . import openapi
from .release import Entries, Release

AGENT = {
    "name": "probe",
    "command": "/bin/sh",
    "args": ["-c", 'env > "$OUT.new"; mv "$OUT.new" "$OUT"; exec sleep 600'],
    "configs": [{"name": "setting"}],
    "secrets": [{"name": "key"}],
    "checkpoint": {"every_seconds": 1},
    "stop_grace_seconds": 1,
}
MESSAGE = {"to": "probe", "text": "hello", "key": "k", "headers": {"a": "b"}}
TIMER = {"name": "report", "cron": "0 9 29 2 *", "timezone": "UTC", "missed": "skip", "json": 1}
COMMIT = {"id": "first", "if_version": 0, "state": 1, "ack": [], "send": [MESSAGE], "timers": {"set": [TIMER], "cancel": ["x"]}}
# In this order each call has what it needs. The last two find nobody who answers.
LOCAL_CALLS: list[tuple[str, str, object]] = [
    ("GET", "self", None),
    ("GET", "active", None),
    ("POST", "ready", None),
    ("POST", "heartbeat", None),
    ("POST", "busy?seconds=1", None),
    ("GET", "configs/setting?after=0", None),
    ("GET", "secrets/key?after=0", None),
    ("GET", "checkpoint/wanted", None),
    ("PUT", "checkpoint", "state"),
    ("GET", "checkpoint", None),
    ("POST", "hub/subscribe", {"topics": ["probe.a", "probe.b"]}),
    ("POST", "hub/unsubscribe", {"topics": ["probe.b"]}),
    ("GET", "hub/subscriptions", None),
    ("POST", "hub/send", MESSAGE),
    ("POST", "hub/batch", {"messages": [MESSAGE]}),
    ("POST", "hub/receive", {"ack": [], "max": 1, "wait_seconds": 30}),
    ("POST", "hub/extend", {"numbers": [999999]}),
    ("POST", "hub/ack", {"numbers": [999999]}),
    ("POST", "hub/nack", {"numbers": [999999], "delay_seconds": 1, "dead": False, "reason": "x"}),
    ("POST", "commit", COMMIT),
    ("GET", "state", None),
    ("GET", "hub/stream?max=1", None),
    ("POST", "hub/request?timeout=1", MESSAGE),
    ("GET", "agents/probe/path", None),
]
# The calls of a keyed agent. Its only message is the firing of the first timer, which carries the key's state.
KEYED_TIMERS = [{"name": "now", "after_seconds": 0, "json": 1}, {"name": "daily", "every_seconds": 86400}]
KEYED_CALLS: list[tuple[str, str, object]] = [
    ("POST", "commit", {"key": "k", "state": 1, "delete": False, "timers": {"set": KEYED_TIMERS}}),
    ("POST", "hub/receive", {"wait_seconds": 30}),
    ("GET", "state?key=k", None),
]
# An agent that serves keys over HTTP. It has a health check because it does not listen.
CHAT = {
    "name": "chat",
    "keyed": True,
    "expose": {"protocol": "keys"},
    "health": {"kind": "exec", "command": ["/bin/true"], "interval_seconds": 1},
    "retry": {},
}
GATEWAY = {"gateway.listen": "127.0.0.1:0", "gateway.plain": "true"}


@contextmanager
def manager(release: Release, more: dict[str, str]) -> Iterator[tuple[ExitStack, Process, Api]]:
    with ExitStack() as stack:
        data = release.scratch / "manager"
        command = [release.binary, "manager", *settings(ANY_PORTS | {"data_dir": data} | more)]
        process = Process(stack, command, release.scratch / "manager.log")
        address = process.listener("api")
        token = eventually("there is a token", (data / "admin.token").read_text)
        api = Api(address, token.strip())
        eventually("the manager serves", lambda: api.get("configs"))
        yield stack, process, api


@contextmanager
def cluster(release: Release, more: dict[str, str]) -> Iterator[Api]:
    with manager(release, more) as (stack, process, api):
        values = {
            "data_dir": release.scratch / "runner",
            "name": "box",
            "managers": process.listener("sessions"),
            "join_token_file": release.scratch / "manager/join.token",
            "agents.separation": "none",
        }
        Process(stack, [release.binary, "runner", *settings(values)], release.scratch / "runner.log")
        api.call("PUT", "configs/setting", b"value")
        api.call("PUT", "secrets/key", b"value")
        yield api


def deploy(release: Release, api: Api, **more: object) -> dict[str, str]:
    """Starts an agent, and returns its environment."""
    spec: dict[str, Any] = AGENT | more
    out = release.scratch / f"{spec['name']}.env"
    api.call("POST", "agents", spec | {"env": {"OUT": str(out)}})
    lines = eventually("the agent has started", out.read_text)
    eventually("it runs", lambda: api.get(f"agents/{spec['name']}")["state"] == "running")
    return dict(re.findall(r"^(QUORATE_\w+|OTEL_\w+|PORT)=(.*)", lines, re.MULTILINE))


def shape(name: str, value: object) -> Iterator[tuple[str, str]]:
    """The JSON type of a value and of all its fields."""
    kinds = {dict: "object", list: "array", str: "string", bool: "boolean", type(None): "null"}
    yield name, kinds.get(type(value), "number")
    if isinstance(value, dict):
        for field, inner in value.items():
            yield from shape(f"{name}.{field}", inner)
    elif isinstance(value, list) and value:
        yield from shape(f"{name}[]", value[0])


def description(release: Release) -> Any:
    with manager(release, {}) as (_, _, api):
        return api.get("openapi.json")


def public_api(release: Release) -> Entries:
    return openapi.flatten(description(release))


def error_codes(release: Release) -> Entries:
    """The description lacks the codes that only the local API uses, so the table is read too."""
    table = re.findall(r'^ +\w+ = ([A-Z_]+), "(\w+)", "', release.text("src/**/*.rs"), re.MULTILINE)
    statuses = {"PAYLOAD_TOO_LARGE": 413} | {k: int(v) for k, v in HTTPStatus.__members__.items()}
    declared = {code: str(statuses[status]) for status, code in table}
    return declared | openapi.error_codes(description(release))


def local_call(env: dict[str, str], method: str, path: str, body: object) -> Iterator[tuple[str, str]]:
    """The status, headers and JSON fields of one call at the socket of the agent that has this environment."""
    name = f"{method} /v1/{path}"
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(60)
        connection.sock.connect(env["QUORATE_API_SOCKET"])
        headers = {"Authorization": f"Bearer {env['QUORATE_API_TOKEN']}"}
        if isinstance(body, dict):
            headers["Content-Type"] = "application/json"
        connection.request(method, f"/v1/{path}", json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        media = response.getheader("Content-Type", "")
        yield name, f"{response.status} {media}".strip()
        for header, _ in response.getheaders():
            if header.lower().startswith(("etag", "quorate-")):
                yield f"{name} header {header.lower()}", "header"
        if media.endswith("json"):
            yield from shape(f"{name} answer", json.load(response))


def gateway_request(api: Api, env: dict[str, str]) -> Iterator[tuple[str, str]]:
    """The calls of an agent that streams output to a caller of the gateway."""
    yield from local_call(env, "GET", "self", None)
    address = urlsplit(api.get("gateway")["listeners"][0]["url"]).netloc
    with closing(http.client.HTTPConnection(address, timeout=60)) as caller:
        caller.request("POST", "/chat/k", "hello", {"Authorization": f"Bearer {api.token}", "Accept": "text/event-stream"})
        yield from local_call(env, "POST", "hub/receive", {"wait_seconds": 30})
        number = api.get("agents/chat/state?key=k")["messages"][0]["number"]
        yield from local_call(env, "POST", "hub/output", {"number": number, "attempt": 1, "index": 0, "chunks": ["Hel", "lo"]})


def local_api(release: Release) -> Entries:
    entries: Entries = {}
    with cluster(release, GATEWAY) as api:
        env = deploy(release, api)
        for call in LOCAL_CALLS:
            entries.update(local_call(env, *call))
        env = deploy(release, api, name="keyed", keyed=True)
        for call in KEYED_CALLS:
            entries.update((f"keyed {name}", kind) for name, kind in local_call(env, *call))
        entries.update((f"gateway {name}", kind) for name, kind in gateway_request(api, deploy(release, api, **CHAT)))
    return entries


def agent_variables(release: Release) -> Entries:
    with ExitStack() as stack:
        # Nothing here makes a span, so the collector need not answer.
        collector = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        telemetry = {"telemetry.endpoint": f"http://127.0.0.1:{collector.getsockname()[1]}", "telemetry.signals": "traces"}
        api = stack.enter_context(cluster(release, telemetry))
        env = deploy(release, api) | deploy(release, api, name="tcp", local_api="loopback")
        bundle = upload(api, archive({"file": "content"}))
        bundles = {"code": bundle, "dependencies": bundle}
        env |= deploy(release, api, name="project", bundles=bundles, checkpoint={"directory": True})
        env |= deploy(release, api, **CHAT | {"expose": {"protocol": "http"}, "ports": [8000]})
        env |= deploy(release, api, **CHAT | {"name": "keys"})
    # An agent gets this one only in a container with a GPU.
    gpu = re.findall(r'"(QUORATE_GPU|CUDA_VISIBLE_DEVICES)"', release.text("src/runner/**/*.rs"))
    return {f"agent {name}": "set" for name in (*env, *gpu)}


def metrics(release: Release) -> Entries:
    """Many metrics appear only after their first event, so their table is read too."""
    table = r'^ +(counter|gauge|histogram) \w+ = "(\w+)"'
    entries = {name: kind for kind, name in re.findall(table, release.text("src/**/*.rs"), re.MULTILINE)}
    with cluster(release, {}) as api:
        deploy(release, api)
        api.call("POST", "hub/send", MESSAGE)

        def scrape() -> str | None:
            text = api.raw("GET", "/metrics").decode()
            # These are the last to appear: the first is sampled, the others are counted by period.
            late = ("container_cpu_cores{", "container_memory_bytes{", "agents{", "hub_messages_total{")
            return text if all(f"quorate_{name}" in text for name in late) else None

        text = eventually("the periodic metrics are shown", scrape)
    entries.update(re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        entries.update({f"{name}{{{label}}}": "label" for label in re.findall(r'(\w+)="', labels)})
    return entries


def redis_keys(release: Release) -> Entries:
    with ExitStack() as stack:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = str(free.getsockname()[1])
        command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", ""]
        Process(stack, command, release.scratch / "redis.log").logged("(Ready to accept)")
        cli = ["redis-cli", "-p", port, "--raw"]
        changes = Process(stack, [*cli, "PSUBSCRIBE", "*"], release.scratch / "changes.log")
        changes.logged("(psubscribe)")

        def ask(*words: str) -> list[str]:
            return subprocess.check_output([*cli, *words], text=True).splitlines()

        engine = stack.enter_context(mock_engine("127.0.0.1", 0))
        more = {"redis.url": f"redis://127.0.0.1:{port}", "destinations.loopback": "true"}
        api = stack.enter_context(cluster(release, more))
        api.call("POST", "engines", {"name": "mock", "url": engine})
        deploy(release, api)
        api.call("POST", "hub/send", MESSAGE)
        cluster_id = api.get("cluster/status")["cluster_id"]

        def general(key: str) -> str:
            return re.sub(r":[a-z]-\w+$", ":<id>", key.replace(cluster_id, "<cluster>"))

        def read() -> Entries:
            found = {}
            for key in filter(None, ask("KEYS", "*")):
                found[general(key)] = kind = ask("TYPE", key)[0]
                fields = ask("HKEYS", key) if kind == "hash" else []
                found.update({f"{general(key)} {field}": "field" for field in fields})
            return found

        # The statistics follow the objects by about a second.
        for last in ("mailboxes", "hub", "topology", "health"):
            key = f"quorate:{cluster_id}:{last}"
            eventually(f"{key} exists", lambda key=key: ask("EXISTS", key) == ["1"])
        entries = read()
        channel = changes.logged(r'(\S+)\n\{.*"kind":"agent"')
        entries[general(channel)] = "channel"
        message = json.loads(changes.logged(r'(\{.*"kind":"agent".*\})'))
        entries.update(shape(f"{general(channel)} message", message))
        return entries
