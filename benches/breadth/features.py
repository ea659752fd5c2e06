"""The rows of each feature. A baseline does the same job on this machine, without a cluster."""

import itertools
import json
import os
import random
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from bench import Bench, Step, expect, until

from quorate import Outgoing

MB = 1_000_000
IDLE = {"command": "sleep", "args": ["3600"]}
SERVER = f"{sys.executable} -m http.server --bind 127.0.0.1"


def write_sources(root: Path, count: int) -> None:
    """Text files of about 4 kB, 100 in each directory, that compress about as well as code."""
    words = [os.urandom(random.randint(2, 6)).hex() for _ in range(800)]
    for number in range(count):
        file = root / f"part{number // 100}" / f"{number}.txt"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(" ".join(random.choices(words, k=444)))


def run_app(bench: Bench) -> None:
    """Deploys the agent `app`, which keeps its files and serves them."""
    (bench.work / "app").mkdir()
    (bench.work / "app/index.html").write_text("hello")
    bench.shell(f"quorate deploy app --name app --port {bench.port + 90} -- {SERVER} {bench.port + 90}")


def fill_app(bench: Bench, local: str, files: int) -> None:
    """Copies a local directory to `app`, and waits until its files are saved."""
    bench.shell(f"tar -c {local} | quorate agent exec -i app -- tar -x")
    until("the files are saved", lambda: sum(one["kind"] == "file" for one in bench.client.files("app")) >= files)


def parse(bench: Bench, items: object) -> tuple[str, Step]:
    """The baseline of a list: the same objects from a file."""
    (bench.work / "items.json").write_text(json.dumps(items))
    return "`json.load`", lambda: json.loads((bench.work / "items.json").read_bytes())


def configs(bench: Bench, size: int) -> None:
    value = os.urandom(size // 2).hex()
    (bench.work / "value").write_text(value)
    for kind, put in (("config", bench.client.put_config), ("secret", bench.client.put_secret)):
        bench.row(
            f"put a {kind} of {size:,} B",
            cli=bench.script(f"quorate {kind} put one value"),
            api=bench.script(f"{bench.curl(f'{kind}s/one')} -X PUT --data-binary @value"),
            python=lambda put=put: put("one", value),  # type: ignore[misc]
            baseline=("`dd conv=fsync`", bench.script("dd if=value of=copy conv=fsync")),
        )


def fleet(bench: Bench, count: int) -> None:
    """Agents that run."""
    specs = [{"name": f"worker-{number}", "labels": {"tier": "batch"}, **IDLE} for number in range(count)]
    (bench.work / "agents.json").write_text(json.dumps({"agents": specs}))
    processes = ("start the processes", bench.script(f"for _ in $(seq {count}); do sleep 0 & done; wait"))
    client = bench.client

    def running() -> int:
        return sum(one["counts"]["running"] for one in client.agents())

    def remove() -> None:
        for one in client.agents():
            client.remove(one["name"])
        until("the agents are gone", lambda: not client.agents())

    def deploy() -> None:
        for spec in specs:
            client.deploy(spec)
        until("the agents run", lambda: running() == count)

    apply = bench.script("quorate apply -f agents.json")
    bench.row(f"create {count:,} agents, until they run", cli=apply, python=deploy, baseline=processes, before=remove)
    deploy()
    compare = ("`cmp`", bench.script("cmp agents.json agents.json"))
    bench.row(f"apply {count:,} unchanged agents", cli=apply, python=deploy, baseline=compare)
    bench.row(f"diff {count:,} unchanged agents", cli=bench.script("quorate diff -f agents.json"), baseline=compare)
    bench.row(f"the logs of {count:,} agents", cli=bench.script("quorate logs -l tier=batch"), baseline=processes)
    for what, command in (("health", "cluster health"), ("topology", "cluster topology")):
        bench.row(
            f"{what} with {count:,} agents",
            cli=bench.script(f"quorate {command}"),
            api=bench.script(bench.curl(f"cluster/{what}")),
            python=lambda what=what: client.api("GET", f"cluster/{what}"),  # type: ignore[misc]
            baseline=parse(bench, client.api("GET", f"cluster/{what}")),
        )
    names = " ".join(str(spec["name"]) for spec in specs)
    bench.row(f"restart {count:,} agents", cli=bench.script(f"quorate agent restart {names}"), baseline=processes)
    bench.row(
        f"remove {count:,} agents",
        cli=bench.script(f"quorate agent rm --yes {names}"),
        python=remove,
        baseline=processes,
        before=deploy,
    )


def lists(bench: Bench, count: int) -> None:
    """Agents that no container fits, with their events and audit records."""
    client = bench.client
    for number in range(count):
        client.api("POST", "agents", {"name": f"worker-{number}", "constraints": "zone=none", **IDLE})
    bench.row(
        f"list {count:,} agents",
        cli=bench.script("quorate ls --no-headers | wc -l", count),
        python=lambda: expect("agents", len(client.agents()), count),
        baseline=parse(bench, client.agents()),
    )
    events = list(itertools.islice(client.events(after="0"), count))
    bench.row(
        f"list the events of {count:,} agents",
        cli=bench.script("quorate events --after 0"),
        python=lambda: list(itertools.islice(client.events(after="0"), count)),
        baseline=parse(bench, events),
    )
    bench.row(
        f"an emergency stop of {count:,} agents, and its end",
        cli=bench.script("quorate emergency resume $(quorate emergency stop --all --reason drill --yes -q)"),
        python=lambda: client.resume_emergency_stop(client.emergency_stop("drill", all=True)["id"]),
        baseline=parse(bench, client.agents()),
    )


def logs(bench: Bench, lines: int) -> None:
    script = f"seq -f 'request %.0f for /orders/recent was answered with status 200 in 12 ms' {lines}"
    bench.shell(f"{script} >log")
    bench.client.deploy({"name": "app", "command": "sh", "args": ["-c", f"{script}; exec sleep 3600"]}, wait=60)
    until("all is printed", lambda: f"request {lines} ".encode() in bench.shell("quorate logs app --tail 1"))
    bench.row(
        f"read a log of {lines:,} lines",
        cli=bench.script("quorate logs app | wc -l", lines),
        api=bench.script(f"{bench.curl('agents/app/logs')} | grep -c ' was answered'", lines),
        python=lambda: expect("logs", sum(one["source"] == "stdout" for one in bench.client.logs("app")), lines),
        baseline=("`grep`", bench.script("grep -c ' was answered' log", lines)),
    )
    bench.row(
        f"a job that prints {lines:,} lines",
        cli=bench.script(f"quorate agent run --rm -- {script} | wc -l", lines),
        baseline=("the command", bench.script(f"{script} | wc -l", lines)),
    )


def streams(bench: Bench, size: int) -> None:
    run_app(bench)
    bench.shell(f"mkdir data; head -c {size} /dev/urandom >data/file")
    fill_app(bench, "data", 1)
    pipe = ("a pipe", bench.script("cat data/file | wc -c", size))
    read = bench.script("quorate agent exec app -- cat data/file | wc -c", size)
    bench.row(f"`exec` prints {size:,} B", cli=read, baseline=pipe)
    write = bench.script("quorate agent exec -i app -- wc -c <data/file", size)
    bench.row(f"`exec` reads {size:,} B", cli=write, baseline=pipe)
    forward = [str(bench.binary), "agent", "port-forward", "app", f"{bench.port + 91}:"]
    get = "curl -fsS --noproxy '*' --retry 5 --retry-connrefused 127.0.0.1:{}/data/file | wc -c"
    with subprocess.Popen(forward, cwd=bench.work, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as forwarder:
        try:
            bench.shell(get.format(bench.port + 91))
            bench.row(
                f"get {size:,} B through `port-forward` and the proxy",
                cli=bench.script(get.format(bench.port + 91), size),
                api=bench.script(f"{bench.curl('agents/app/proxy/data/file')} | wc -c", size),
                baseline=("`curl` of a file", bench.script("curl -fsS file://$PWD/data/file | wc -c", size)),
            )
        finally:
            forwarder.terminate()


def large_file(bench: Bench, size: int) -> None:
    run_app(bench)
    bench.shell(f"mkdir data; head -c {size} /dev/urandom >data/file; echo 'correct horse battery' >passphrase")
    fill_app(bench, "data", 1)
    until("all is saved", lambda: any(one.get("bytes") == size for one in bench.client.files("app")))
    copy = ("`cp` and `sync`", bench.script("cp data/file copy; sync copy"))
    bench.row(
        f"download a saved file of {size:,} B",
        cli=bench.script("quorate agent files app data/file --out copy"),
        api=bench.script(f"{bench.curl('agents/app/files/content?path=data/file')} -o copy"),
        python=lambda: bench.client.download_file("app", "data/file", bench.work / "copy"),
        baseline=copy,
    )
    bench.row(f"`checkpoint get` of {size:,} B", cli=bench.script("quorate agent checkpoint get app --out copy"), baseline=copy)
    backup = bench.script("quorate cluster snapshot save backup --passphrase-file passphrase")
    bench.row(f"a backup with {size:,} B of files", cli=backup, baseline=copy)


def many_files(bench: Bench, count: int) -> None:
    run_app(bench)
    write_sources(bench.work / "data", count)
    fill_app(bench, "data", count)
    client = bench.client
    bench.row(
        f"list {count:,} saved files",
        cli=bench.script("quorate agent files app | grep -c txt", count),
        python=lambda: client.files("app"),
        baseline=("`find -ls`", bench.script("find data -ls | grep -c txt", count)),
    )
    bench.row(
        f"download a directory of {count:,} saved files",
        cli=bench.script("quorate agent files app data --out copy"),
        api=bench.script(f"{bench.curl('agents/app/files/content?path=data')} -o copy"),
        python=lambda: client.download_file("app", "data", bench.work / "copy"),
        baseline=("`tar -c`", bench.script("tar -cf copy data")),
    )
    bench.shell("tar -cf copy data")
    versions: list[int] = []

    def delete() -> None:
        bench.shell("tar -xf copy; quorate agent exec -i app -- tar -x <copy")
        # The save at an exit stays in the history.
        bench.shell("quorate agent pause app")
        versions.append(client.saves("app")[-1]["version"])
        bench.shell("quorate agent resume app; quorate agent exec app -- rm -rf data; rm -rf data")

    bench.row(
        f"restore {count:,} deleted files",
        cli=lambda: bench.shell(f"quorate agent restore app --to {versions[-1]}"),
        python=lambda: client.restore("app", versions[-1]),
        baseline=("`tar -x` and `sync`", bench.script("tar -xf copy; sync -f data")),
        before=delete,
    )


def deploy(bench: Bench, count: int) -> None:
    names = (f"app{number}" for number in itertools.count())

    def fresh() -> None:
        bench.shell("rm -rf app copy")
        write_sources(bench.work / "app", count)

    bench.row(
        f"deploy a new project of {count:,} files",
        cli=lambda: bench.shell(f"quorate deploy app --name {next(names)} -- sleep 3600"),
        python=lambda: bench.client.deploy(
            bench.work / "app", command=["sleep", "3600"], options=["--name", next(names)], program=bench.binary
        ),
        baseline=("`rsync` and `sync`", bench.script("rsync -a app/ copy; sync -f copy")),
        before=fresh,
    )


def payloads(bench: Bench, size: int) -> None:
    payload = os.urandom(size)
    (bench.work / "payload").write_bytes(payload)
    inbox = bench.client.inbox("box")

    def exchange() -> None:
        bench.client.send("inbox:box", payload)
        inbox.ack(*inbox.receive(1, 30))

    bench.row(
        f"send and receive a message of {size:,} B",
        cli=bench.script("quorate hub send inbox:box -f payload; quorate hub subscribe --inbox box -n 1 -o json >copy"),
        python=exchange,
        baseline=("`dd conv=fsync`", bench.script("dd if=payload of=copy bs=1M conv=fsync")),
    )


def backlog(bench: Bench, count: int) -> None:
    client = bench.client
    orders = [{"order": number, "items": ["tea", "milk"]} for number in range(count)]
    inbox = client.inbox("box")

    def send() -> None:
        client.batch(Outgoing("inbox:box", order) for order in orders)

    def refill() -> None:
        client.purge_mailbox("inbox:box")
        send()

    def read() -> None:
        expect("messages", sum(1 for _ in itertools.islice(inbox, count)), count)

    def receive() -> None:
        left, taken = count, inbox.receive(100)
        while left := left - len(taken):
            taken = inbox.receive(100, 30, ack=taken)
        inbox.ack(*taken)

    bench.row(f"send {count:,} messages in a batch", python=send, baseline=parse(bench, orders))
    bench.row(
        f"read {count:,} messages from an inbox",
        cli=bench.script(f"quorate hub subscribe --inbox box -n {count} -o jsonl | wc -l", count),
        python=read,
        baseline=parse(bench, orders),
        before=refill,
    )
    bench.row("the same with `receive(100)`", python=receive, baseline=parse(bench, orders), before=refill)


HANDLER = """
from quorate import Agent

agent = Agent(state={"orders": 0})

@agent.on_message
def count(message):
    agent.state["orders"] += 1

@agent.on_request
def tell(message):
    return agent.state["orders"]

agent.run()
"""


def handlers(bench: Bench, count: int) -> None:
    """An agent that is written with the Python package."""
    client, orders = bench.client, [{"order": number} for number in range(count)]
    (bench.work / "counter.py").write_text(HANDLER)
    bench.shell("quorate deploy counter.py --name counter")

    def handle() -> None:
        before = client.request("counter").payload
        client.batch(Outgoing("counter", order) for order in orders)
        expect("orders", client.request("counter", timeout=300).payload, before + count)

    bench.row(f"an agent counts {count:,} messages in its state", python=handle, baseline=parse(bench, orders))


def keys(bench: Bench, count: int) -> None:
    client = bench.client
    client.deploy({"name": "users", "keyed": True, "constraints": "zone=none", **IDLE})
    for number in range(count):
        client.put_state(f"users@user-{number}", {"plan": "pro", "seats": number})
    bench.row(
        f"list {count:,} keys",
        cli=bench.script("quorate key ls users --no-headers | wc -l", count),
        python=lambda: expect("keys", len(client.keys("users")), count),
        baseline=parse(bench, client.keys("users")),
    )


# Each feature, with its small size, and one that is about ten times the usual one.
FEATURES: dict[str, tuple[Callable[[Bench, int], None], tuple[int, int]]] = {
    feature.__name__: (feature, sizes)
    for feature, sizes in [
        (configs, (100, 60_000)),
        (fleet, (3, 200)),
        (lists, (10, 5_000)),
        (logs, (100, 150_000)),
        (streams, (1_000, 300 * MB)),
        (large_file, (1_000, 300 * MB)),
        (many_files, (10, 15_000)),
        (deploy, (10, 5_000)),
        (payloads, (100, 5 * MB)),
        (backlog, (10, 5_000)),
        (handlers, (10, 5_000)),
        (keys, (10, 10_000)),
    ]
}
