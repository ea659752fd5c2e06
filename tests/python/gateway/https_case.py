"""The base class of tests in which the gateway has TLS and takes its settings from the cluster."""

import json
import re
import socket
import ssl
import subprocess
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from harness import FIRST_PORT, PATIENCE, SPARE_PORTS, ClusterTest, until

from quorate import QuorateError

from .gateway_case import HERE, MANAGERS, Reply

DOMAIN = "agents.test"

# All managers listen on the same ports, as they would on separate machines.
ADDRESSES = {manager: f"127.0.0.{10 + manager}" for manager in MANAGERS}


class HttpsTest(ClusterTest):
    """The managers' own files have only the gateway's addresses, or nothing about it if `own_addresses` is false."""

    own_addresses = True
    # The CA that clients trust.
    root: Path

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.root = cls.cluster.ca
        cls.port, cls.http_port, cls.spare_port = (FIRST_PORT + offset for offset in SPARE_PORTS[:3])
        for manager, address in ADDRESSES.items():
            own = f'[gateway]\nlisten = "{address}:{cls.port}"\nhttp_listen = "{address}:{cls.http_port}"\n'
            file = cls.cluster.directory / f"manager-{manager}/manager.toml"
            text = re.sub(r"(?ms)^\[gateway\]\n.*?(?=^\[|\Z)", own if cls.own_addresses else "", file.read_text())
            file.write_text(text)
            cls.cluster.kill(f"manager-{manager}")
            cls.restart(manager)
        cls.cluster.cli("cluster", "settings", f"gateway.domain={DOMAIN}", f"gateway.url=https://{DOMAIN}:{cls.port}")

    @classmethod
    def restart(cls, manager: int) -> None:
        def all_are_healthy() -> bool:
            with suppress(QuorateError):
                return all(
                    one["healthy"] and one["answered"] for one in cls.cluster.client.api("GET", "cluster/status")["managers"]
                )
            return False

        cls.cluster.start(f"manager-{manager}")
        until("all managers are healthy", all_are_healthy)

    @classmethod
    def deploy_echo(cls, name: str, *hosts: str, **spec: Any) -> None:
        expose = {"auth": "none", "hosts": hosts, **spec.pop("expose", {})}
        cls.cluster.deploy(name, command=sys.executable, args=[str(HERE / "agents/echo.py")], expose=expose, **spec)

    def attempt(self, *args: str, manager: int | None = None) -> subprocess.CompletedProcess[str]:
        """Runs the command line, which may fail."""
        if not manager:
            return self.cluster.attempt(*args)
        env = {"QUORATE_ENDPOINT": self.cluster.endpoints[manager - 1]}
        return self.cluster.attempt(*args, token=self.cluster.token("admin"), env=env)

    def checks(self, name: str) -> list[dict[str, Any]]:
        health = json.loads(self.attempt("cluster", "health", "-o", "json").stdout)
        return [check for check in health["checks"] if check["name"] == name]

    def metric(self, series: str, manager: int = 1) -> float:
        metrics = self.cluster.fetch("/metrics", self.cluster.token("viewer"), manager)
        found = re.search(rf"(?m)^{re.escape(series)} (.*)$", metrics)
        return float(found[1]) if found else 0

    def handshake(self, host: str, manager: int = 1, port: int | None = None) -> ssl.SSLSocket:
        raw = socket.create_connection((ADDRESSES[manager], port or self.port), timeout=PATIENCE)
        return ssl.create_default_context(cafile=self.root).wrap_socket(raw, server_hostname=host)

    def serial(self, host: str, manager: int = 1, port: int | None = None) -> str | None:
        """The serial number of the certificate that a manager presents, if a client accepts it."""
        with suppress(ssl.SSLError, ConnectionError), self.handshake(host, manager, port) as connection:
            return connection.getpeercert()["serialNumber"]
        return None

    def curl_line(self, host: str, path: str, *flags: str, manager: int = 1, port: int | None = None) -> list[Any]:
        port = port or self.port
        resolve = f"{host}:{port}:{ADDRESSES[manager]}"
        options = [
            "--no-progress-meter",
            "--noproxy",
            "*",
            "--max-time",
            str(PATIENCE),
            "--cacert",
            self.root,
            "--resolve",
            resolve,
        ]
        return ["curl", *options, *flags, f"https://{host}:{port}{path}"]

    def curl(self, host: str, path: str = "/", *flags: str, **where: Any) -> str:
        return subprocess.check_output(self.curl_line(host, path, *flags, **where), text=True)

    def plain(self, host: str, path: str, manager: int = 1) -> Reply:
        """Sends a request to `gateway.http_listen`."""
        with closing(HTTPConnection(ADDRESSES[manager], self.http_port, timeout=PATIENCE)) as connection:
            connection.request("GET", path, headers={"Host": host})
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read())
