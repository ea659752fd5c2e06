"""A web server whose calls or health check fail while a file in `$FAULTS` says so. `/relay/NAME` calls another agent."""

import os
import socket
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer

REPLICA = os.environ["QUORATE_REPLICA"]


def call_agent(name: str) -> tuple[int, bytes]:
    with closing(HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(os.environ["QUORATE_API_SOCKET"])
        connection.request("GET", f"/v1/agents/{name}/", headers={"Authorization": f"Bearer {os.environ['QUORATE_API_TOKEN']}"})
        response = connection.getresponse()
        return response.status, response.read()


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:
        if self.path.startswith("/relay/"):
            status, body = call_agent(self.path.removeprefix("/relay/"))
            self.respond(200, b"%d %s" % (status, body))
            return
        fault = "check" if self.path == "/health" else "calls"
        self.respond(503 if Path(os.environ["FAULTS"], f"{fault}-{REPLICA}").exists() else 200, REPLICA.encode())

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingUnixStreamServer(os.environ["QUORATE_LISTEN_SOCKET"], Handler).serve_forever()
