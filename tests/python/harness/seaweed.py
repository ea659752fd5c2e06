"""SeaweedFS on loopback, from the port `S3_PORT` on, and a relay and a proxy that inject faults in front of it."""

import hashlib
import hmac
import http.client
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from .host import TOOLS, until

KEY, SECRET = "backup-key", "backup/secret+1"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
FIRST_PORT = int(os.environ.get("S3_PORT", "8330"))
PORT, TLS_PORT, RELAY_PORT = FIRST_PORT, FIRST_PORT + 8, FIRST_PORT + 9


class Seaweed:
    """An S3 server with the bucket `backups`. Its TLS port has `certificate`, for `localhost`."""

    def __init__(self) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="quorate-s3-"))
        self.certificate = self.home / "cert.pem"
        identity = {"name": "backups", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
        reader = {"name": "reader", "credentials": [{"accessKey": "reader", "secretKey": SECRET}], "actions": ["Read", "List"]}
        (self.home / "s3.json").write_text(json.dumps({"identities": [identity, reader]}))
        openssl = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem "
            "-subj /CN=localhost -addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:FALSE"
        )
        subprocess.run(openssl.split(), cwd=self.home, check=True, capture_output=True)
        ports = [f"{service}.port{kind}" for service in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        line = (
            "server -dir=. -ip=127.0.0.1 -s3 -s3.config=s3.json -s3.cert.file=cert.pem -s3.key.file=key.pem -s3.port.iceberg=0 "
            "-master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=32 -master.peers=none "
            f"-filer.localSocket={self.home}/filer.sock -s3.localSocket={self.home}/s3.sock"
        ).split() + [f"-{name}={FIRST_PORT + offset}" for offset, name in enumerate([*ports, "s3.port.https"])]
        weed = TOOLS / "seaweedfs/bin/weed"
        with open(self.home / "log", "wb") as log:
            self._process = subprocess.Popen([weed, "-logtostderr", *line], cwd=self.home, stdout=log, stderr=log)
        try:
            until("SeaweedFS stores objects", self._is_ready)
        except BaseException:
            self.close()
            raise

    def _is_ready(self) -> bool:
        assert self._process.poll() is None, (self.home / "log").read_text()
        with suppress(OSError):
            self.request("PUT", "/backups")
            return self.request("PUT", "/backups/ready", body=b"ready")[0] == 200
        return False

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        shutil.rmtree(self.home)

    def request(self, method: str, path: str, query: str = "", body: bytes = b"") -> tuple[int, str]:
        """Sends a request with Signature Version 4. `query` must be in its canonical form."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{PORT}", "x-amz-content-sha256": digest, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        canonical = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, digest])
        signature = f"AWS4{SECRET}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY}/{scope},SignedHeaders={names},Signature={signature.hex()}"
        connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)
        try:
            connection.request(method, f"{path}?{query}", body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def _keys(self, query: str) -> set[str]:
        status, text = self.request("GET", "/backups", query)
        assert status == 200, text
        return set(re.findall("<Key>(.*?)</Key>", text))

    def objects(self, prefix: str) -> set[str]:
        return {key for key in self._keys("list-type=2") if key.startswith(prefix + "/")}

    def uploads(self) -> set[str]:
        """The keys of the multipart uploads that are neither completed nor aborted."""
        return self._keys("uploads=")


class Relay:
    """Forwards `RELAY_PORT` to the server. A `fault` begins after 9 MiB in its direction, which is in the second part of a backup.

    `stall` stops reading an upload, `outage` closes all connections from then on, and `corrupt` changes a byte of a download.
    """

    def __init__(self) -> None:
        self.fault = ""
        self._copied = 0
        self.struck = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", RELAY_PORT))
        threading.Thread(target=self._accept, daemon=True).start()

    def set(self, fault: str) -> None:
        self.fault, self._copied = fault, 0
        self.struck.clear()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(("127.0.0.1", PORT)) as server:
            down = threading.Thread(target=self._copy, args=(server, client, ("corrupt",)), daemon=True)
            down.start()
            self._copy(client, server, ("stall", "outage"))
            down.join()

    def _copy(self, source: socket.socket, target: socket.socket, faults: tuple[str, ...]) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if self.fault in faults:
                    self._copied += len(data)
                if self.fault in faults and self._copied > 9 << 20 and not self.struck.is_set():
                    self.struck.set()
                    if self.fault == "stall":
                        threading.Event().wait()
                    data = bytes([data[0] ^ 1]) + data[1:]
                if self.fault == "outage" and self.struck.is_set():
                    break
                target.sendall(data)
        for end in (source, target):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Proxy(ThreadingHTTPServer):
    """Adds refusals that SeaweedFS lacks. `refusal` gets each request, and may return a status and an error code."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Proxied)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.refusal: Callable[[Proxied], tuple[int, str] | None] = lambda _: None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Proxied(BaseHTTPRequestHandler):
    server: Proxy

    def log_message(self, *_: object) -> None:
        pass

    def forward(self) -> tuple[int, str, bytes]:
        with closing(http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)) as connection:
            connection.request(self.command, self.path, self.body, dict(self.headers))
            response = connection.getresponse()
            return response.status, response.getheader("ETag", ""), response.read()

    def respond(self) -> None:
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if refusal := self.server.refusal(self):
            status, etag = refusal[0], ""
            body = f"<Error><Code>{refusal[1]}</Code><Message>refused by the test</Message></Error>".encode()
        else:
            status, etag, body = self.forward()
        self.send_response(status)
        self.send_header("ETag", etag)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = respond
