"""The objects of a small production cluster, in the states that the dashboard has to show."""

from pathlib import Path

from .cluster import Cluster
from .host import docker, until

SHOP = Path(__file__).with_name("shop.py")

# The agents, each with the state that it settles in. `flaky` keeps changing between two.
STATES = {
    "web": "running",
    "counter": "running",
    "shop-orders": "running",
    "shop-worker": "running",
    "shop-mailer": "paused",
    "trainer": "pending",
    "backup": "stopped",
    "chat": "stopped",
    "import": "failed",
}


def populate(cluster: Cluster) -> None:
    """Creates the objects, and waits until they have settled."""
    client = cluster.client
    for role in ("operator", "viewer"):
        cluster.token(role)
    cluster.cli("config", "put", "settings", "--value", '{"currency": "EUR", "retries": 3}', "--content-type", "application/json")
    client.put_config("greeting", "Welcome to the shop")
    client.put_secret("api-key", "not-for-display")
    _add_containers(cluster)
    _add_agents(cluster)
    _add_messages(cluster)
    if cluster.with_docker:
        _add_pool(cluster)
    for name, state in STATES.items():
        until(f"agent {name} is {state}", lambda name=name, state=state: client.agent(name)["state"] == state)
    until("counter has checkpoints", lambda: len(client.api("GET", "agents/counter/checkpoints")["items"]) >= 2)
    until("there are three dead letters", lambda: len(client.dead_letters()) == 3)


def _add_containers(cluster: Cluster) -> None:
    for runner, zone in zip(cluster.runners, "abc", strict=False):
        cluster.cli("container", "label", runner, "--label", f"zone={zone}")
    cluster.cli("container", "register", "db-1", "--label", "disk=ssd")
    port = cluster.start_unjoined_runner("edge")
    cluster.cli("discovery", "scan", "127.0.0.1/32", "--port", str(port))

    def find_candidate() -> str | None:
        names = cluster.cli("discovery", "candidates", "--quiet").split()
        return next((name for name in names if "edge" in name), None)

    cluster.candidate = until("the scan finds a candidate", find_candidate)


def _add_agents(cluster: Cluster) -> None:
    deploy = cluster.deploy
    deploy("counter", "--count", "--every", "3000", wait=False, labels={"tier": "backend"})
    deploy("trainer", wait=False, resources={"gpus": 8}, labels={"tier": "batch"})
    deploy("flaky", wait=False, command="sh", args=["-c", "echo 'cannot connect to the database' >&2; exit 1"])
    job = {"wait": False, "kind": "job", "command": "sh", "restart": "never", "labels": {"tier": "batch"}}
    deploy("backup", args=["-c", "echo 'saved 42 tables'"], **job)
    deploy("import", args=["-c", "echo 'line 17: unknown column' >&2; exit 3"], **job)
    deploy("chat", wait=False, keyed=True, sleep_after_seconds=1, labels={"tier": "backend"})
    for user in ("alice", "bob"):
        cluster.client.put_state(f"chat@{user}", {"turns": [f"Hello, I am {user.title()}.", "How can I help?"]})
    for version in ("1.0", "1.1", "1.2"):
        deploy(
            "web",
            "--say",
            "GET /products 200",
            replicas=3,
            spread="container",
            expose={},
            # The example agent does not listen, so it would never pass the implicit readiness check.
            health={"kind": "exec", "command": ["true"]},
            env={"VERSION": version},
            labels={"tier": "frontend"},
            resources={"cpu_millis": 250, "memory_bytes": 1 << 30},
            configs=[{"name": "settings"}],
            secrets=[{"name": "api-key", "env": "API_KEY"}],
        )


def _add_messages(cluster: Cluster) -> None:
    labels = {"tier": "backend", "app": "shop"}
    cluster.deploy_script("shop-worker", SHOP, "worker", replicas=2, labels=labels, wait=False)
    cluster.deploy_script("shop-orders", SHOP, "orders", labels=labels, allow={"send": ["shop-worker"]}, wait=False)
    cluster.deploy("shop-mailer", labels=labels)
    cluster.cli("agent", "pause", "shop-mailer")
    for number in range(1, 6):
        cluster.client.send("shop-mailer", {"to": f"customer-{number}@example.org", "template": "receipt"})
    for number in range(1, 4):
        cluster.client.send("shop-worker", {"order": -number, "item": "invalid"})


def _add_pool(cluster: Cluster) -> None:
    spec = ["--engine", "local", "--image", cluster.image, "--min", "1", "--max", "3", "--cpu", "1cores"]
    cluster.cli("pool", "create", "batch", *spec, "--label", cluster.label, "--label", "pool=batch", "--", "/bin/sleep", "86400")
    # Without the cluster's label, this container is listed but not adopted.
    name = f"{cluster.image}-unadopted"
    docker("run", "--detach", "--name", name, "--label", "quorate.enable=true", cluster.image, "/bin/sleep", "86400")
    cluster.wait_for_container(name, "candidate")

    def has_container() -> bool:
        containers = cluster.client.api("GET", "containers", selector="pool=batch")["items"]
        return any(container["state"] == "ready" for container in containers)

    until("the pool has a container", has_container)
