"""An HTTP client that shows every response as it is, and the base class of the tests."""

import hashlib
import http.client
import io
import json
import ssl
import tarfile
import time
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from harness import PATIENCE, Cluster, ClusterTest, until

# The fields of an agent that no container can take.
UNPLACED = {"command": "/bin/sleep", "args": ["600"], "constraints": "zone=nowhere"}


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    text: str

    def json(self) -> Any:
        return json.loads(self.text)

    def __str__(self) -> str:
        return f"{self.status} {self.text[:600]}"


class Api:
    """One token at one manager. Paths are relative to `/api/v1/`, unless they start with a slash."""

    def __init__(self, cluster: Cluster, token: str, manager: int = 1) -> None:
        self.cluster, self.token, self.manager = cluster, token, manager
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(cluster.ca)
        self._idle: http.client.HTTPSConnection | None = None

    def __del__(self) -> None:
        if self._idle:
            self._idle.close()

    def with_token(self, token: str) -> "Api":
        return Api(self.cluster, token, self.manager)

    def open(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> tuple[Any, Any]:
        """Sends one request, and returns its connection and its unread response."""
        # Without a `User-Agent`, responses are reduced to the fields of an earlier release.
        sent = {"Authorization": f"Bearer {self.token}", "User-Agent": "quorate-tests", **(headers or {})}
        if isinstance(body, bytes):
            sent["Content-Type"] = "application/octet-stream"
        elif body is not None:
            sent["Content-Type"], body = "application/json", json.dumps(body).encode()
        target = path if path.startswith("/") else f"/api/v1/{path}"
        # Only a read can be repeated if the manager has closed the idle connection.
        if method == "GET" and (connection := self._idle):
            self._idle = None
            try:
                connection.request(method, target, body, sent)
                return connection, connection.getresponse()
            except (ConnectionError, ssl.SSLError):
                connection.close()
        address = urlsplit(self.cluster.endpoints[self.manager - 1]).netloc
        connection = http.client.HTTPSConnection(address, timeout=PATIENCE, context=self._tls)
        connection.request(method, target, body, sent)
        return connection, connection.getresponse()

    def send(
        self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None, endless: bool = False
    ) -> Response:
        """Returns the first response other than 429 and 503, which change nothing. An `endless` stream is not read."""
        deadline = time.monotonic() + PATIENCE
        while True:
            connection, raw = self.open(method, path, body, headers)
            stays_open = raw.status == 101 or (endless and raw.status == 200)
            text = "" if stays_open else raw.read().decode(errors="replace")
            if method == "GET" and not stays_open and not headers:
                self._idle = connection
            else:
                connection.close()
            if raw.status not in (429, 503) or time.monotonic() > deadline:
                return Response(raw.status, {name.lower(): value for name, value in raw.getheaders()}, text)
            time.sleep(0.1)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request that must succeed, and returns its JSON."""
        response = self.send(method, path, body)
        assert response.status < 300, f"{method} {path}: {response}"
        return response.json()

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def items(self, path: str) -> list[Any]:
        page = self.get(f"{path}?limit=1000")
        assert not page.get("continue"), f"{path} has a second page"
        return page["items"]

    def wait_for(self, agent: str, state: str) -> None:
        until(f"{agent} is {state}", lambda: self.get(f"agents/{agent}")["state"] == state)

    def create_token(self, name: str, role: str, *namespaces: str, logs: bool = False) -> "Api":
        request = {"name": name, "role": role, "namespaces": namespaces, "logs": logs}
        return self.with_token(self.call("POST", "tokens", request)["token"])

    def upload(self, archive: bytes) -> Response:
        return self.send("POST", f"bundles/{digest(archive)}", archive)


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def archive(text: str) -> bytes:
    """A bundle with one short file. All such bundles have the same size."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        member = tarfile.TarInfo("note")
        member.size = len(text)
        tar.addfile(member, io.BytesIO(text.encode()))
    return packed.getvalue()


class NamespaceTest(ClusterTest):
    """The tests of a class share one cluster, and a client with the admin's token."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.admin = Api(cls.cluster, (cls.cluster.directory / "admin.token").read_text().strip())

    def assert_problem(self, response: Response, status: int, code: str, *words: str) -> None:
        self.assertEqual(response.status, status, response)
        self.assertEqual(response.json()["code"], code, response)
        for word in words:
            self.assertIn(word, response.json()["detail"])
