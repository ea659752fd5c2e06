"""A website for browsers. Each response reports its request, and the agent remembers all requests."""

import base64
import hashlib
import html
import json
import os
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingUnixStreamServer
from urllib.parse import parse_qsl, urlsplit

WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
IMAGE = '<svg xmlns="http://www.w3.org/2000/svg" width="1" height="1"/>'

requests = []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def respond(self):
        """Each parameter of the query becomes a header of the response."""
        url = urlsplit(self.path)
        report = {
            "agent": os.environ["NAME"],
            "method": self.command,
            "path": self.path,
            "headers": {name.lower(): value for name, value in self.headers.items()},
            "body": self.rfile.read(int(self.headers.get("Content-Length", 0))).decode(),
        }
        requests.append(self.path)
        if self.headers["Upgrade"]:
            return self.greet(report)
        if url.path == "/requests":
            kind, body = "application/json", json.dumps(requests)
        elif url.path.endswith(".svg"):
            kind, body = "image/svg+xml", IMAGE
        elif "text/html" in self.headers.get("Accept", ""):
            kind, body = "text/html", f'<!doctype html><pre id="report">{html.escape(json.dumps(report))}</pre>'
        else:
            kind, body = "application/json", json.dumps(report)
        self.send_response(200)
        for name, value in [*parse_qsl(url.query), ("Content-Type", kind), ("Content-Length", len(body))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body.encode())

    do_GET = do_POST = respond

    def greet(self, report):
        """Accepts a WebSocket, sends the report as one message, and waits until the connection closes."""
        digest = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + WEBSOCKET_GUID).encode()).digest()
        self.send_response(101)
        self.send_header("Connection", "upgrade")
        self.send_header("Upgrade", "websocket")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.end_headers()
        # A length of two bytes is valid only above 125.
        message = json.dumps(report).encode().ljust(126)
        self.wfile.write(b"\x81\x7e" + len(message).to_bytes(2, "big") + message)
        self.rfile.read()
        self.close_connection = True


class Server(ThreadingUnixStreamServer):
    daemon_threads = True

    def handle_error(self, *_):
        pass


Server(os.environ["QUORATE_LISTEN_SOCKET"], Handler).serve_forever()
