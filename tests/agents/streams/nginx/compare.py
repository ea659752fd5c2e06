"""Sends each exchange through nginx and through Quorate, and compares what both ends see.

Usage: compare.py NGINX BUNDLE API_PORT NGINX_PORT SERVER_PORT
"""

import contextlib
import http.client
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import urljoin

from exchanges import ALWAYS, EXCHANGES, PREFIX

PATIENCE = 60
DOCS = Path(__file__).parents[4] / "docs/reference/proxy.md"

# A streaming reverse proxy with WebSockets.
CONFIG = """
daemon off; master_process off; pid pid; events {{}}
http {{
    access_log off; client_max_body_size 0;
    client_body_temp_path tmp; proxy_temp_path tmp;
    fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    map $http_upgrade $connection_upgrade {{ default upgrade; '' close; }}
    server {{
        listen 127.0.0.1:{port}; absolute_redirect off;
        location {prefix}/ {{
            proxy_pass http://127.0.0.1:{server}/;
            proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off;
            proxy_set_header Host localhost:{server};
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $connection_upgrade;
            proxy_set_header Authorization '';
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Host $http_host;
            proxy_set_header X-Forwarded-Proto https;
            proxy_set_header X-Forwarded-Prefix {prefix};
            proxy_redirect default;
            proxy_redirect http://localhost:{server}/ {prefix}/;
            proxy_redirect http://localhost:{server} {prefix}/;
            proxy_redirect / {prefix}/;
        }}
    }}
}}
"""


def read_head(stream):
    """Returns the first line, and the values of each header."""
    first, headers = stream.readline().decode("latin-1").strip(), {}
    while line := stream.readline().decode("latin-1").rstrip("\r\n"):
        name, _, value = line.partition(":")
        headers.setdefault(name.lower(), []).append(value.strip(" "))
    return first, headers


def read_body(stream, headers, unframed):
    """Returns the body and the trailers. `unframed` is the length of a body without framing."""
    if headers.pop("transfer-encoding", None):
        body = b""
        while size := int(stream.readline(), 16):
            body += stream.read(size + 2)[:size]
        return body, dict(http.client.parse_headers(stream))
    length = int(headers.get("content-length", [unframed])[0])
    body = stream.read(length)
    if len(body) < length:
        raise EOFError
    return body, {}


class Server:
    """Records the request in `seen`, and sends `response`."""

    def __init__(self, port):
        self.port, self.seen, self.response = port, {}, ""
        self.head_arrived = threading.Event()
        self.listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            connection, _ = self.listener.accept()
            with contextlib.suppress(OSError), connection, connection.makefile("rb") as stream:
                self.answer(connection, stream)

    def answer(self, connection, stream):
        seen, head_arrived = self.seen, self.head_arrived
        seen["request"], headers = read_head(stream)
        seen["request body"] = read_body(stream, headers, 0)
        seen.update({f"> {name}": values for name, values in headers.items()})
        first, pause, rest = self.response.replace("PORT", str(self.port)).partition("PAUSE")
        connection.sendall(first.encode())
        if pause:
            seen["streamed"] = head_arrived.wait(PATIENCE)
            connection.sendall(rest.encode())
        if "upgrade" in headers:
            connection.sendall(stream.read(4))


def observe(connection, server, exchange, token):
    seen = server.seen = {"request": None}
    server.response, server.head_arrived = exchange.response, threading.Event()
    method, path, version = [*exchange.line.split(), "HTTP/1.1"][:3]
    head = f"{method} {PREFIX}{path} {version}\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
    first, pause, rest = (head + exchange.request).partition("PAUSE")
    with connection, connection.makefile("rb") as stream:
        connection.sendall(first.encode())
        if pause:
            seen["interim"] = read_head(stream)[0]
            connection.sendall(rest.encode())
        line, headers = read_head(stream)
        server.head_arrived.set()
        _, seen["status"], seen["reason"] = [*line.split(" ", 2), "", ""][:3]
        if "x-server" not in headers:
            return {"request": seen["request"], "status": seen["status"]}
        if seen["status"] == "101":
            connection.sendall(b"ping")
            seen["body"] = stream.read(4)
        elif method != "HEAD" and seen["status"] not in ("204", "304"):
            try:
                seen["body"] = read_body(stream, headers, -1)
            except (EOFError, ValueError, ConnectionError, ssl.SSLError):
                seen["body"] = "broken"
    if "location" in headers:
        headers["location"] = urljoin(f"https://localhost{PREFIX}{path}", headers["location"][0]).replace(" ", "%20")
    return seen | {f"< {name}": values for name, values in headers.items()}


def problems(exchange, nginx, quorate, docs):
    # An error page of a proxy is compared only by its status.
    is_relayed = "reason" in nginx and "reason" in quorate
    keys = (nginx.keys() | quorate.keys()) - ALWAYS if is_relayed else {"status"}
    found = {key: quorate.get(key) for key in keys if nginx.get(key) != quorate.get(key)}
    if found != exchange.intended:
        for key in found.keys() | exchange.intended.keys():
            yield f"{key}: nginx {nginx.get(key)!r:.200}, Quorate {quorate.get(key)!r:.200}"
    if exchange.intended and f"| {exchange.name} |" not in docs:
        yield f"{DOCS.name} has no row for it"
    if not exchange.intended and not is_relayed:
        yield f"it was not relayed: {quorate['status']}"


def connect(port):
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port), PATIENCE)
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def main(program, bundle, *ports):
    api_port, nginx_port, server_port = map(int, ports)
    token = Path(bundle, "admin.token").read_text().strip()
    tls = ssl.create_default_context(cafile=Path(bundle, "ca.pem"))
    server, docs, failures = Server(server_port), DOCS.read_text(), []
    with tempfile.TemporaryDirectory() as home:
        Path(home, "conf").write_text(CONFIG.format(port=nginx_port, server=server_port, prefix=PREFIX))
        process = subprocess.Popen([program, "-p", home, "-c", "conf", "-e", "stderr"])
        try:
            for exchange in EXCHANGES:
                nginx = observe(connect(nginx_port), server, exchange, token)
                secure = tls.wrap_socket(connect(api_port), server_hostname="127.0.0.1")
                quorate = observe(secure, server, exchange, token)
                failures += [f"{exchange.name}: {one}" for one in problems(exchange, nginx, quorate, docs)]
        finally:
            process.kill()
            process.wait()
    return "\n".join(failures) or None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
