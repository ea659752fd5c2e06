"""Fills a cluster with objects and states that older releases do not know."""

from collections.abc import Iterable
from pathlib import Path

from cluster import Cluster
from harness import HERE, until

SPECS = HERE / "specs"

# The states in which `populate` leaves the agents of `specs/ccbb41c.yaml`.
STATES = {"featured": "running", "paused": "paused", "finished": "stopped", "failed": "failed"}


def apply(cluster: Cluster, binary: Path, specs: Iterable[Path]) -> None:
    for spec in sorted(specs):
        cluster.cli(binary, "apply", "-f", spec)


def wait_for_state(cluster: Cluster, name: str, state: str) -> None:
    until(f"agent {name} is {state}", lambda: cluster.get(f"agents/{name}")["state"] == state)


def populate(cluster: Cluster, binary: Path, specs: Iterable[Path]) -> None:
    """Deploys the specs, and adds a secret, a checkpoint, a paused agent, an inbox and a waiting message."""
    content = cluster.directory / "content"
    content.write_text("content")
    cluster.cli(binary, "secret", "put", "api-key", content)
    apply(cluster, binary, specs)
    cluster.cli(binary, "agent", "pause", "paused")
    for name, state in STATES.items():
        wait_for_state(cluster, name, state)
    until("both replicas of agent featured run", lambda: cluster.get("agents/featured")["counts"]["running"] == 2)
    cluster.cli(binary, "agent", "checkpoint", "put", "paused", content)
    cluster.cli(binary, "hub", "inbox", "put", "audit", "--subscribe", "shop.>")
    cluster.cli(binary, "hub", "send", "topic:shop.sold", "one")
    cluster.cli(binary, "token", "create", "for-agents", "--role", "agent")
