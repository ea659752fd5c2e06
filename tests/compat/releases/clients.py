"""Runs the command line and the Python package of the last release against a cluster of the new binary."""

import json
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import builds
import objects
from cluster import Cluster, temporary_cluster
from harness import HERE, Failure, capture, progress, require, until

# Commands in the order in which they run, each with a text that its output must contain.
COMMANDS: list[tuple[str, str]] = [
    ("cluster status", "127.0.0.1"),
    ("cluster managers", "127.0.0.1"),
    ("cluster topology", "featured"),
    ("cluster breaker", ""),
    ("cluster join-token create --uses 1 --expires 1h", "qjt_"),
    ("cluster join-token ls", "runner"),
    ("token create reader-released --role viewer", ""),
    ("token ls", "reader-released"),
    ("config put greeting --value hello", ""),
    ("config get greeting", "hello"),
    ("config ls", "settings"),
    ("config rm greeting", ""),
    ("container ls -o wide", "runner-2"),
    ("container get runner-1 -o yaml", "ready"),
    ("container stats runner-1", ""),
    ("container cordon runner-1 --reason test", ""),
    ("container uncordon runner-1", ""),
    ("container register spare --label zone=z", ""),
    ("container ls -l zone=z", "spare"),
    ("container rm spare", ""),
    ("discovery candidates", ""),
    ("engine ls", ""),
    ("agent ls", "featured"),
    ("agent ls -o wide", "waiting"),
    ("agent ls -l tier=web -o yaml", "featured"),
    ("agent explain waiting", "runner-1"),
    ("events -n 1000", "featured"),
    ("events --kind agent --object paused -o json", "paused"),
    ("version", ""),
    ("cluster ca", ""),
    ("cluster liveness", ""),
    ("cluster audit", "containers.cordon"),
    ("cluster rebalance --dry-run", ""),
    ("cluster finalize", ""),
    ("secret put other-key content", ""),
    ("secret ls", "api-key"),
    ("secret rm other-key", ""),
    ("pool ls", ""),
    ("container label runner-1 --label rack=1", ""),
    ("container echo runner-1 --bytes 64KiB", ""),
    ("agent logs featured --replica 1", "started"),
    ("agent exec featured -- /bin/echo inside", "inside"),
    ("agent run --rm -- /bin/echo done", "done"),
    ("agent update featured --env MODE=test --wait", ""),
    ("agent history featured", ""),
    ("agent rollback featured --wait", ""),
    ("agent scale waiting 2", ""),
    ("agent checkpoint ls paused", "7 B"),
    ("agent checkpoint get paused", "content"),
    # Its wait takes a default of the managers for another update, unless the spec has that setting too.
    ("agent deploy --name mover --set files.keep=true --wait -- /bin/sleep 100000", ""),
    ("agent migrate mover", ""),
    ("migration ls", "mover"),
    ("agent rm mover", ""),
    ("hub send topic:shop.sold two", ""),
    ("hub mailbox", "audit"),
    ("hub topics", "shop.>"),
    ("hub stats", ""),
    ("hub dead-letters ls", ""),
    ("cluster activity", ""),
    ("deploy project --name deployed-released -- /bin/sh run.sh", ""),
    ("agent exec deployed-released -- /bin/cat greeting", "hello"),
    ("agent history deployed-released", ""),
    ("agent rm deployed-released", ""),
    ("agent get leap-day", "Europe/Berlin"),
    ("key put cart@released --value 4711", ""),
    ("key get cart@released --state", "4711"),
    ("key ls cart", "released"),
    ("hub send cart@released hello", ""),
    ("key get cart@released", "hello"),
    ("hub mailbox purge cart@released --yes", ""),
    ("key rm cart@released", ""),
    ("hub traffic", ""),
    ("token create caller-released --agent cart --rate 10", ""),
    ("token ls", "caller-released"),
    ("gateway allow site", ""),
    ("gateway status", "site"),
    ("gateway ls", "webhook"),
    ("gateway disallow site", ""),
    ("emergency stop -l tier=web --dry-run", "featured"),
    ("emergency ls", ""),
    ("pool images", ""),
    ("namespace create of_released --agents 1 --max-priority 3", ""),
    ("namespace update of_released --reach billing", ""),
    ("namespace get of_released", "billing"),
    ("namespace ls", "of_released"),
    ("token create scoped-released --role viewer --namespace of_released --logs", "qat_"),
    ("token ls", "of_released"),
    ("--namespace of_released config put motto --value hello", ""),
    ("config get of_released-motto", "hello"),
    ("token revoke scoped-released --yes", ""),
    ("namespace rm of_released --yes", ""),
    ("token create keys-released --agent assistant@eu/*", "qat_"),
    ("sso ls", ""),
    ("cluster settings gateway.max_rate=4711", ""),
    ("cluster settings", "4711"),
    ("cluster settings --unset gateway.max_rate", ""),
    ("backup status -o json", "destinations"),
    ("invite worker", "quorate join"),
    ("cluster join-token create --engine", "qjt_"),
    ("container label runner-2 --label quorate.machine=host-released", ""),
    ("machine cordon host-released --reason test", ""),
    ("machine ls", "host-released"),
    ("machine uncordon host-released", ""),
    ("gateway allow-host released.example.org", ""),
    ("gateway status", "released.example.org"),
    ("gateway disallow-host released.example.org", ""),
    ("gateway certificates", ""),
    ("gateway ls", "keys"),
    ("pool projects", ""),
    ("agent logs -l tier=web", "started"),
    ("agent get follower -o yaml", "depends_on"),
    ("agent update journal --env RELEASE=released --wait", ""),
    ("agent rollback journal --restore-data --wait", ""),
    ("agent checkpoint ls journal", "ROLLBACK"),
    ("deploy project --name synced --sync -- /bin/sh run.sh", ""),
    ("agent exec synced -- /bin/sh -c 'echo kept > note'", ""),
    ("agent restart synced --wait", ""),
    ("agent files synced", ".quorate-files/code/note"),
    ("agent files synced note --out -", "kept"),
    ("agent checkpoint ls synced", "VERSION"),
    ("agent restore synced --to '0s ago'", ""),
    ("agent exec synced -- /bin/cat note", "kept"),
    ("agent rm synced --yes", ""),
]


def check_command(cluster: Cluster, binary: Path, line: str, expected: str) -> None:
    output = cluster.cli(binary, *shlex.split(line))
    require(expected in output, f"`quorate {line}` did not print {expected!r}:\n{output}")


def check_health(cluster: Cluster, binary: Path) -> None:
    """The checks of the services fail, because some fit in no container. Those of the managers pass."""
    until("health reports the waiting services", lambda: not cluster.get("cluster/health")["healthy"])
    cluster.cli(binary, "cluster", "health", "--checks", "managers")
    try:
        outcome = cluster.cli(binary, "cluster", "health")
    except Failure as failure:
        outcome = str(failure)
    require("exited with code 1" in outcome and "not healthy" in outcome, f"`quorate cluster health` did not fail: {outcome}")


def check_every_agent(cluster: Cluster, binary: Path) -> None:
    """The release lists every agent, and shows each one."""
    names = sorted(agent["name"] for agent in cluster.items("agents"))
    listed = sorted(agent["name"] for agent in json.loads(cluster.cli(binary, "agent", "ls", "-o", "json"))["items"])
    require(listed == names, f"`quorate agent ls` lists {listed}, but the cluster has {names}")
    for name in names:
        check_command(cluster, binary, f"agent get {name}", name)


def check_lifecycle(cluster: Cluster, binary: Path) -> None:
    """The release deploys, stops, starts and removes an agent."""
    name = f"from-{binary.name}"
    cluster.cli(binary, "agent", "deploy", "--name", name, "--", "/bin/sleep", "100000")
    objects.wait_for_state(cluster, name, "running")
    for verb, state in (("stop", "stopped"), ("start", "running")):
        cluster.cli(binary, "agent", verb, name)
        objects.wait_for_state(cluster, name, state)
    cluster.cli(binary, "agent", "rm", name)
    until(f"agent {name} is removed", lambda: all(agent["name"] != name for agent in cluster.items("agents")))


def check_python(cluster: Cluster, package: Path) -> None:
    """`-S` hides installed packages, so that only the release's `quorate` can be imported."""
    env = cluster.client_environment() | {"PYTHONPATH": str(package)}
    capture([sys.executable, "-S", "-B", HERE / "python" / "operator_program.py"], env=env, cwd=cluster.directory)


def check_release(cluster: Cluster, binary: Path) -> list[str]:
    """Runs all checks of the release, also after one has failed, and returns the failures."""
    failures: list[str] = []

    @contextmanager
    def collected() -> Iterator[None]:
        try:
            yield
        except Failure as failure:
            failures.append(str(failure))

    progress(f"command line: {len(COMMANDS)} commands, every agent, and the life cycle of one")
    for line, expected in COMMANDS:
        with collected():
            check_command(cluster, binary, line, expected)
    for check in (check_health, check_every_agent, check_lifecycle):
        with collected():
            check(cluster, binary)
    progress("Python package: an operator's program and an agent")
    with collected():
        check_python(cluster, builds.source() / "python" / "src")
    return failures


def run(new: Path) -> None:
    old = builds.binary()
    with temporary_cluster() as cluster:
        progress("starting a new cluster")
        new = cluster.add_binary("new", new)
        # The Python agent reads the interpreter and the checkout, which another user may not be allowed to do.
        cluster.start(new, runner_settings=["agents.separation=privileges"])
        objects.populate(cluster, new)
        failures = check_release(cluster, cluster.add_binary(builds.RELEASE, old))
        cluster.require_alive()
        require(not failures, "released clients do not work with the new cluster:\n" + "\n".join(failures))
