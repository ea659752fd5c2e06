"""Pebble, a small ACME server for tests, and its DNS server. Both listen only on loopback."""

import json
import os
import signal
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from .host import PATIENCE, TOOLS, until

ACME, MANAGEMENT, DNS, DNS_MANAGEMENT = (f"127.0.0.{last}" for last in range(21, 25))


class Pebble:
    """Its servers use `port` on addresses of their own. It validates challenges on `http_port`, by default at `address`."""

    def __init__(self, home: Path, port: int, http_port: int, address: str, reuses_validations: bool) -> None:
        self.home, self.port, self.http_port = home, port, http_port
        self.reuse = "100" if reuses_validations else "0"
        self.directory = f"https://{ACME}:{port}/dir"
        # The certificate of its own HTTPS servers, and the root of those that it issues.
        self.ca, self.root, self.log = home / "pebble.pem", home / "pebble-root.pem", home / "pebble.log"
        names = f"subjectAltName=IP:{ACME},IP:{MANAGEMENT}"
        request = [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-subj",
            "/CN=pebble",
        ]
        request += ["-addext", names, "-addext", "basicConstraints=CA:FALSE", "-keyout", "pebble.key", "-out", self.ca]
        subprocess.run(request, cwd=home, capture_output=True, check=True)
        listeners = [f"-dns01={DNS}:{port}", f"-management={DNS_MANAGEMENT}:{port}", "-http01=", "-https01=", "-tlsalpn01="]
        self.dns = self._spawn("pebble-challtestsrv", *listeners, f"-defaultIPv4={address}", "-defaultIPv6=")
        self.server: subprocess.Popen[bytes] | None = None

    def _spawn(self, program: str, *args: str) -> subprocess.Popen[bytes]:
        path = TOOLS / program / "bin" / program
        assert path.exists(), f"{path} is missing: run `make tools`"
        env = os.environ | {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": self.reuse, "PEBBLE_WFE_NONCEREJECT": "0"}
        with open(self.log, "ab") as log:
            return subprocess.Popen([path, *args], cwd=self.home, env=env, stdout=log, stderr=log)

    def start(self, lifetime: int = 90 * 86400) -> None:
        """Starts the ACME server, or replaces it with one that has another root and no accounts."""
        if self.server:
            self.server.kill()
            self.server.wait()
        config = {
            "listenAddress": f"{ACME}:{self.port}",
            "managementListenAddress": f"{MANAGEMENT}:{self.port}",
            "certificate": str(self.ca),
            "privateKey": "pebble.key",
            "httpPort": self.http_port,
            "certificateValidityPeriod": lifetime,
        }
        (self.home / "pebble.json").write_text(json.dumps({"pebble": config}))
        self.server = self._spawn("pebble", "-config=pebble.json", f"-dnsserver={DNS}:{self.port}")
        until("Pebble listens", lambda: self._get(ACME, "/dir"))
        self.root.write_bytes(until("Pebble has a root", lambda: self._get(MANAGEMENT, "/roots/0")))

    def _get(self, address: str, path: str) -> bytes | None:
        context = ssl.create_default_context(cafile=self.ca)
        with suppress(ConnectionError), closing(HTTPSConnection(address, self.port, context=context)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read()
        return None

    @contextmanager
    def paused(self) -> Iterator[None]:
        assert self.server
        self.server.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.server.send_signal(signal.SIGCONT)

    def point(self, host: str, address: str) -> None:
        """Replaces a host's address in DNS."""
        for path in ("/clear-a", "/add-a"):
            with closing(HTTPConnection(DNS_MANAGEMENT, self.port, timeout=PATIENCE)) as connection:
                connection.request("POST", path, json.dumps({"host": host, "addresses": [address]}))
                assert connection.getresponse().status == 200

    def close(self) -> None:
        for process in filter(None, (self.server, self.dns)):
            process.kill()
            process.wait()


class Relay(ThreadingHTTPServer):
    """Stands before Pebble, and records and disturbs requests by the first segment of their paths."""

    def __init__(self, pebble: Pebble) -> None:
        super().__init__((ACME, 0), Relayed)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pebble.ca, pebble.home / "pebble.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.pebble, self.directory = pebble, f"https://{ACME}:{self.server_port}/dir"
        self.seen: list[str] = []
        # The next response to each of these is lost.
        self.to_lose: set[str] = set()
        # The ACME error that new orders get.
        self.refusal: str | None = None
        # The status, detail and `Retry-After` of a `rateLimited` error for each of the next new orders.
        self.limits: list[tuple[int, str, int]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Relayed(BaseHTTPRequestHandler):
    server: Relay

    def log_message(self, *_: object) -> None:
        pass

    def relay(self) -> None:
        relay, kind = self.server, self.path.split("/")[1]
        relay.seen.append(kind)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if kind == "order-plz" and relay.limits:
            status, detail, seconds = relay.limits.pop(0)
            problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": detail}
            return self.respond(status, [("Retry-After", str(seconds))], json.dumps(problem).encode())
        if kind == "order-plz" and relay.refusal:
            problem = {"type": f"urn:ietf:params:acme:error:{relay.refusal}", "detail": "refused by the test"}
            return self.respond(403, [], json.dumps(problem).encode())
        context = ssl.create_default_context(cafile=relay.pebble.ca)
        with closing(HTTPSConnection(ACME, relay.pebble.port, context=context)) as connection:
            # Pebble builds its URLs from `Host`.
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            data = response.read()
        if kind in relay.to_lose:
            return relay.to_lose.remove(kind)
        return self.respond(response.status, response.getheaders(), data)

    do_GET = do_HEAD = do_POST = relay

    def respond(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
