"""Compares writes and linearizable reads with those of etcd, over plain HTTP/2 at the leader of three members.

The load comes from `h2load` (Debian: nghttp2-client), which takes less processor time than the client of `make bench`. All
clusters run at once, and get the load in alternating turns. `make tools ARGS=bench` installs etcd.
"""

import argparse
import json
import re
import statistics
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

VALUE = b"v" * 256
MEMBERS = range(3)

# The operation and the number of clients, which share at most two connections.
ROWS = [("write", 1), ("write", 256), ("read", 256)]


class Cluster:
    """Three processes on this machine. A member uses its client port and the next two."""

    def __init__(self, binary: str, directory: Path, first_port: int) -> None:
        self.binary, self.directory = binary, directory
        self.ports = [first_port + 3 * member for member in MEMBERS]

    def commands(self) -> list[list[str]]:
        """Prepares the cluster's files, and returns the command of each member."""
        raise NotImplementedError

    def leader(self) -> int | None:
        """The leader's client port, if there is a leader."""
        raise NotImplementedError

    def request(self, operation: str, url: str) -> list[str]:
        """The arguments of h2load for an operation."""
        raise NotImplementedError

    def file(self, name: str, content: bytes) -> str:
        (self.directory / name).write_bytes(content)
        return str(self.directory / name)


def call(port: int, path: str, body: bytes | None = None, method: str = "POST", token: str = "") -> Any:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = Request(f"http://127.0.0.1:{port}{path}", body, headers, method=method)
    with build_opener(ProxyHandler({})).open(request, timeout=5) as response:
        return json.load(response)


class Etcd(Cluster):
    def commands(self) -> list[list[str]]:
        peers = ",".join(f"{port}=http://127.0.0.1:{port + 1}" for port in self.ports)
        return [
            [self.binary, f"--name={port}", f"--data-dir={self.directory}/{port}", f"--initial-cluster={peers}"]
            + [f"--{kind}-client-urls=http://127.0.0.1:{port}" for kind in ("listen", "advertise")]
            + [f"--{kind}-peer-urls=http://127.0.0.1:{port + 1}" for kind in ("listen", "initial-advertise")]
            for port in self.ports
        ]

    def leader(self) -> int | None:
        statuses = {port: call(port, "/v3/maintenance/status", b"{}") for port in self.ports}
        return next((port for port, status in statuses.items() if status.get("leader") == status["header"]["member_id"]), None)

    def request(self, operation: str, url: str) -> list[str]:
        # Protobuf: the key `k` is field 1, and the value of 256 bytes is field 2.
        key = b"\x0a\x01k"
        method, message = ("Put", key + b"\x12\x80\x02" + VALUE) if operation == "write" else ("Range", key)
        body = self.file(method, b"\0" + len(message).to_bytes(4, "big") + message)
        return ["-H", "content-type: application/grpc", "-H", "te: trailers", "-d", body, f"{url}/etcdserverpb.KV/{method}"]


class Quorate(Cluster):
    token = ""

    def commands(self) -> list[list[str]]:
        secrets = self.directory / "cluster"
        subprocess.run([self.binary, "cluster", "init", "--out", secrets], check=True, capture_output=True)
        self.token = (secrets / "admin.token").read_text().strip()
        peers = ", ".join(
            f'{{id = {number}, api = "127.0.0.1:{port}", peer = "127.0.0.1:{port + 1}", session = "127.0.0.1:{port + 2}"}}'
            for number, port in enumerate(self.ports, 1)
        )
        commands = []
        for number, port in enumerate(self.ports, 1):
            configuration = f"""
                data_dir = "{self.directory}/{port}"
                api = {{listen = "127.0.0.1:{port}", plain = true}}
                peers.listen = "127.0.0.1:{port + 1}"
                sessions.listen = "127.0.0.1:{port + 2}"
                bootstrap = {{dir = "{secrets}", id = {number}, peers = [{peers}]}}
            """
            commands.append([self.binary, "manager", "--config", self.file(f"{port}.toml", configuration.encode())])
        return commands

    def leader(self) -> int | None:
        leader = call(self.ports[0], "/api/v1/cluster/status", method="GET", token=self.token)["leader"]
        return self.ports[int(leader) - 1] if leader else None

    def request(self, operation: str, url: str) -> list[str]:
        write = ["-H", ":method: PUT", "-H", "content-type: application/octet-stream", "-d", self.file("value", VALUE)]
        return [*(write if operation == "write" else []), "-H", f"authorization: Bearer {self.token}", f"{url}/api/v1/configs/k"]


def wait_for_leader(cluster: Cluster) -> int:
    problem: object = "no leader is known"
    for _ in range(300):
        try:
            if port := cluster.leader():
                return port
        except OSError as error:
            problem = error
        time.sleep(0.1)
    raise SystemExit(f"the cluster of {cluster.binary} has no leader after 30 s: {problem}")


def rate(cluster: Cluster, operation: str, clients: int, seconds: int) -> float:
    connections = min(clients, 2)
    load = ["h2load", f"--duration={seconds}", f"--clients={connections}", f"--max-concurrent-streams={clients // connections}"]
    request = cluster.request(operation, f"http://127.0.0.1:{wait_for_leader(cluster)}")
    output = subprocess.run(load + request, check=True, capture_output=True, text=True).stdout
    found = re.search(r"([\d.]+) req/s.*status codes: [1-9]\d* 2xx, 0 3xx, 0 4xx, 0 5xx", output, re.DOTALL)
    if not found:
        raise SystemExit(f"requests to {cluster.binary} failed:\n{output}")
    return float(found[1])


def measure(clusters: list[Cluster], rounds: int, seconds: int) -> None:
    print(f"Medians of {rounds} turns of {seconds} s. Each ratio is to etcd's turn in the same round.")
    for operation, clients in ROWS:
        # The first round is the warm-up.
        rates = [[rate(cluster, operation, clients, seconds) for cluster in clusters] for _ in range(rounds + 1)][1:]
        for at, cluster in enumerate(clusters):
            median, ratios = statistics.median(one[at] for one in rates), [one[at] / one[0] for one in rates]
            ratio = f"{statistics.median(ratios):.2f}x ({min(ratios):.2f} to {max(ratios):.2f})"
            print(f"{operation:5} {clients:3} clients {median:8,.0f}/s  {ratio}  {cluster.binary}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY", help="a quorate binary; give several to compare builds")
    parser.add_argument("--etcd", default="target/etcd/bin/etcd", help="the etcd binary (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=9, help="the turns of each cluster in a row (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=1, help="the length of a turn (default: %(default)s)")
    parser.add_argument("--port", type=int, default=7600, help="the first port; a cluster uses ten (default: %(default)s)")
    parser.add_argument("--dir", default="target", help="a directory on the disk to measure (default: %(default)s)")
    arguments = parser.parse_args()
    if min(arguments.rounds, arguments.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    with ExitStack() as stack:
        clusters = []
        for number, binary in enumerate([arguments.etcd, *arguments.binaries]):
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.dir))).resolve()
            cluster: Cluster = (Quorate if number else Etcd)(binary, directory, arguments.port + 10 * number)
            for command in cluster.commands():
                member = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
                stack.callback(member.kill)
            clusters.append(cluster)
        measure(clusters, arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
