"""Fills a cluster with objects of many kinds, and agents in many states."""

from pathlib import Path

from cluster import Cluster
from harness import HERE, until

SPECS = HERE / "specs"

# The states in which `populate` leaves the agents of `specs/version1.yaml`.
STATES = {"featured": "running", "paused": "paused", "finished": "stopped", "failed": "failed"}

# The states in which it leaves the replicas of the other specs, and of the agent that has a bundle.
REPLICAS = {
    "cart": ["running"],
    "site": ["running"],
    "dozing": ["sleeping"],
    "scaling": ["running", "sleeping"],
    "bundled": ["running"],
    "assistant": ["running"],
    "sticky": ["running"],
    "slack-events": ["running"],
    "follower": ["running", "running"],
    "journal": ["running"],
}


def apply(cluster: Cluster, binary: Path) -> None:
    for spec in sorted(SPECS.glob("*.yaml")):
        cluster.cli(binary, "apply", "-f", spec)


def wait_for_state(cluster: Cluster, name: str, state: str) -> None:
    until(f"agent {name} is {state}", lambda: cluster.get(f"agents/{name}")["state"] == state)


def wait_for_replicas(cluster: Cluster, name: str, *states: str) -> None:
    def current() -> list[str]:
        replicas = cluster.get(f"agents/{name}")["replicas"]
        return sorted("sleeping" if one.get("sleeping") else one["state"] for one in replicas)

    until(f"the replicas of agent {name} are {states}", lambda: current() == sorted(states))


def deploy_project(cluster: Cluster, binary: Path) -> None:
    """Deploys the directory `project` as a bundle."""
    project = cluster.directory / "project"
    project.mkdir()
    (project / "greeting").write_text("hello")
    (project / "run.sh").write_text("exec sleep 100000\n")
    cluster.cli(binary, "deploy", project, "--name", "bundled", "--", "/bin/sh", "run.sh")


def populate(cluster: Cluster, binary: Path) -> None:
    """Deploys the specs, and adds a secret, a checkpoint, a paused agent, an inbox, a waiting message, a key and tokens."""
    content = cluster.directory / "content"
    content.write_text("content")
    cluster.cli(binary, "secret", "put", "api-key", content)
    apply(cluster, binary)
    cluster.cli(binary, "agent", "pause", "paused")
    for name, state in STATES.items():
        wait_for_state(cluster, name, state)
    until("both replicas of agent featured run", lambda: cluster.get("agents/featured")["counts"]["running"] == 2)
    cluster.cli(binary, "agent", "checkpoint", "put", "paused", content)
    cluster.cli(binary, "hub", "inbox", "put", "audit", "--subscribe", "shop.>")
    cluster.cli(binary, "hub", "send", "topic:shop.sold", "one")
    cluster.cli(binary, "token", "create", "for-agents", "--role", "agent")
    cluster.cli(binary, "token", "create", "for-callers", "--agent", "site")
    cluster.cli(binary, "key", "put", "cart@alice", "--value", '{"items": 1}')
    deploy_project(cluster, binary)
    for name, states in REPLICAS.items():
        wait_for_replicas(cluster, name, *states)
