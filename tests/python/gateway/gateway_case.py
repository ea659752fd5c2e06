"""The base class of the gateway's tests."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from email.message import Message
from http.client import HTTPConnection, HTTPResponse, IncompleteRead
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from harness import PATIENCE, ROOT, TOOLS, Cluster, ClusterTest, until

from quorate import QuorateError

HERE = Path(__file__).resolve().parent
MANAGERS = (1, 2, 3)


@dataclass
class Reply:
    status: int
    headers: Message
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def replica(self) -> str:
        assert self.status < 400, self
        return self.headers["Quorate-Target"]


def deploy_example(cluster: Cluster, name: str, *flags: str) -> str:
    """Deploys a project of `examples`, with the caller's home directory for the caches of uv. Returns what the command prints."""
    line = [cluster.program, "--dir", cluster.directory, f"--timeout={PATIENCE}s", "deploy", ROOT / "examples" / name, *flags]
    env = os.environ | {"PATH": f"{TOOLS / 'uv/bin'}:{os.environ['PATH']}"}
    done = subprocess.run(line, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def gateway_urls(cluster: Cluster) -> list[str]:
    """The URL of each manager's gateway."""

    def listed() -> list[str] | None:
        try:
            urls = [listener["url"] for listener in cluster.client.api("GET", "gateway")["listeners"]]
        except QuorateError:
            return None
        return urls if len(urls) == len(MANAGERS) else None

    return until("every manager has a gateway", listed)


def configure_gateway(cluster: Cluster, manager: int, **keys: Any) -> None:
    """Restarts a manager with these keys in `[gateway]`, and defaults (such as no domain) for all others but the port."""
    file = cluster.directory / f"manager-{manager}/manager.toml"
    keys = {"listen": keys.get("listen") or urlsplit(gateway_urls(cluster)[manager - 1]).netloc, "plain": True, **keys}
    section = "[gateway]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())
    cluster.kill(f"manager-{manager}")
    file.write_text(re.sub(r"(?ms)^\[gateway\]\n.*?(?=^\[)", section, file.read_text()))
    cluster.start(f"manager-{manager}")
    gateway_urls(cluster)


class GatewayTest(ClusterTest):
    """The tests of one class share a cluster, and a token that may call every agent."""

    runners = 2

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.urls = gateway_urls(cls.cluster)
        cls.token = cls.caller("everyone", "*", "--rate", "100000")

    @classmethod
    def caller(cls, name: str, agents: str, *flags: str) -> str:
        return cls.cluster.cli("token", "create", name, "--agent", agents, *flags).strip()

    @classmethod
    def deploy_echo(cls, name: str, **spec: Any) -> None:
        """Deploys or updates the web server of `agents/echo.py`."""
        program = {"command": sys.executable, "args": [str(HERE / "agents/echo.py")]}
        cls.cluster.deploy(name, **{**program, "expose": {}, **spec})

    @classmethod
    def configure(cls, manager: int, **keys: Any) -> None:
        configure_gateway(cls.cluster, manager, **{"listen": urlsplit(cls.urls[manager - 1]).netloc, **keys})

    @classmethod
    def python(cls, environment: str) -> str:
        """The interpreter that has the packages of `target/mcp1` or `target/mcp2`."""
        python = TOOLS / environment / "bin/python"
        assert python.exists(), f"{python} is missing: run `make tools`"
        return str(python)

    def run_client(self, environment: str, script: str, *args: str) -> Any:
        """Runs a script of `clients` with the token, and returns the JSON that it prints."""
        line = [self.python(environment), HERE / "clients" / script, *args]
        done = subprocess.run(
            line, env=os.environ | {"TOKEN": self.token}, capture_output=True, timeout=3 * PATIENCE, check=False
        )
        self.assertEqual(done.returncode, 0, done.stderr.decode())
        return json.loads(done.stdout)

    def connect(self, manager: int = 1, source: str = "127.0.0.1") -> HTTPConnection:
        return HTTPConnection(urlsplit(self.urls[manager - 1]).netloc, timeout=PATIENCE, source_address=(source, 0))

    @contextmanager
    def stream(
        self,
        path: str,
        method: str = "GET",
        body: Any = None,
        headers: dict[str, str] | None = None,
        token: str | None = "",
        manager: int = 1,
        source: str = "127.0.0.1",
    ) -> Iterator[HTTPResponse]:
        """Sends a request with the shared token, another one, or `None`. A dictionary is sent as JSON."""
        sent = {} if token is None else {"Authorization": f"Bearer {token or self.token}"}
        if isinstance(body, dict):
            body, sent["Content-Type"] = json.dumps(body), "application/json"
        with closing(self.connect(manager, source)) as connection:
            connection.request(method, path, body, sent | (headers or {}))
            with connection.getresponse() as response:
                yield response

    def assert_cut_off(self, ticks: HTTPResponse) -> None:
        """Fails unless a stream of `echo.py` ends with an error."""
        with self.assertRaises((IncompleteRead, ConnectionError)):
            until("the stream ends", lambda: not ticks.read(5))

    def call(self, path: str, *args: Any, **options: Any) -> Reply:
        with self.stream(path, *args, **options) as response:
            return Reply(response.status, response.headers, response.read())
