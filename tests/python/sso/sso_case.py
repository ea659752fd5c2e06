"""The base class of the tests of single sign-on. The tests of one class share a cluster and an issuer, but no rule or login."""

import json
import os
import subprocess
import tempfile
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from harness import PATIENCE, ClusterTest, until
from harness.issuers import Browser, Issuer, Nanoidp, Page

ISSUER_PORT = int(os.environ.get("ISSUER_PORT", "8410"))
REDIRECT_PORT = ISSUER_PORT + 1

# No test may use the caller's CI job, browser or proxy.
for variable in list(os.environ):
    if variable.startswith(("ACTIONS_", "GITHUB_", "BROWSER", "DISPLAY", "WAYLAND_")) or variable.lower().endswith("_proxy"):
        del os.environ[variable]


class SsoTest(ClusterTest):
    runners = 0
    issuer: Any

    @classmethod
    def start_issuer(cls) -> Issuer:
        return Nanoidp(ISSUER_PORT)

    @classmethod
    def setUpClass(cls) -> None:
        cls.issuer = cls.start_issuer()
        cls.addClassCleanup(cls.issuer.close)
        super().setUpClass()
        cls.address = f"--endpoint {','.join(cls.cluster.endpoints)} --ca {cls.cluster.ca}"
        for namespace in ("shop", "blog"):
            cls.cluster.cli("namespace", "create", namespace)

    def setUp(self) -> None:
        self.issuer.start()
        self.config = Path(tempfile.mkdtemp(dir=self.cluster.home))
        for rule in self.get("sso/rules")["items"]:
            self.cluster.cli("sso", "rm", rule["name"])

    def get(self, path: str) -> Any:
        return self.cluster.client.api("GET", path)

    def spawn(self, line: str, **env: str) -> subprocess.Popen[str]:
        """Starts a command with this test's contexts. Until the test logs in, it runs as the admin."""
        process = subprocess.Popen(
            [str(self.cluster.program), f"--timeout={PATIENCE}s", *line.split()],
            cwd=self.cluster.home,
            env=self.cluster.env | {"XDG_CONFIG_HOME": str(self.config)} | env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(process.kill)
        return process

    def finish(self, process: subprocess.Popen[str], code: int = 0, stdin: str = "") -> str:
        """Waits for the exit `code`. Returns the standard output after a success, or else the errors."""
        output, errors = process.communicate(stdin, timeout=2 * PATIENCE)
        self.assertEqual(process.returncode, code, f"{process.args}: {output}{errors}")
        return errors if code else output

    def quorate(self, line: str, code: int = 0, stdin: str = "", **env: str) -> str:
        return self.finish(self.spawn(line, **env), code, stdin)

    def add_rule(self, name: str, options: str, code: int = 0, issuer: str = "") -> str:
        return self.quorate(f"--dir {self.cluster.directory} sso add {name} --issuer {issuer or self.issuer.url} {options}", code)

    def begin_login(self, options: str, **env: str) -> tuple[subprocess.Popen[str], str]:
        """Starts `quorate login --sso`, and returns the link that it prints."""
        process = self.spawn(f"login --sso -o json {options}", **env)
        assert process.stderr
        lines = [process.stderr.readline(), process.stderr.readline()]
        self.assertTrue(lines[1].startswith(self.issuer.url), lines)
        return process, lines[1].strip()

    def login(self, user: str, options: str, code: int = 0, **env: str) -> Any:
        """Signs in with a browser. Returns the command's JSON, or its errors."""
        process, link = self.begin_login(options, **env)
        page = Browser().open(self.issuer.authorize(link, user))
        result = self.finish(process, code)
        self.assertEqual(page.status, 403 if code else 200, page)
        return result if code else json.loads(result)

    def call(self, path: str, body: Any = None, token: str | None = None, manager: int = 1, method: str | None = None) -> Page:
        return Browser(self.cluster.ca).open(f"{self.cluster.endpoints[manager - 1]}/api/v1/{path}", body, method, token)

    def exchange(self, jwt: str, manager: int = 1) -> Page:
        """Signs in through the API. It waits while the address is rate-limited, or the managers hold an election."""

        def answer() -> Page | None:
            page = self.call("sso/sign-in", {"jwt": jwt}, manager=manager)
            return None if page.status in (429, 503, 504) else page

        return until("the manager answers a sign-in", answer)

    def follower(self) -> int:
        return self.cluster.leader() % 3 + 1

    def serve(self, respond: Callable[[BaseHTTPRequestHandler], tuple[int, dict[str, str], Any]]) -> str:
        """Serves `GET` requests on a free port with a status, headers and JSON, and returns the URL."""

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, headers, body = respond(self)
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(json.dumps(body).encode())

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"
