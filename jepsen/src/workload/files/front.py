"""A stateless server that passes each request for /AGENT/PATH through its link to AGENT, and never repeats one."""

import os
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    def forward(self) -> None:
        agent, _, path = self.path[1:].partition("/")
        link = agent.upper().replace("-", "_")
        host, port = os.environ[f"{link}_HOST"], int(os.environ[f"{link}_PORT"])
        length = int(self.headers.get("Content-Length", 0))
        upload = self.rfile.read(length)
        if len(upload) < length:
            return
        try:
            with closing(HTTPConnection(host, port, timeout=10)) as target:
                target.request(self.command, f"/{path}", upload)
                response = target.getresponse()
                status, body = response.status, response.read()
                if response.getheader("Quorate-Unsaved"):
                    status, body = 500, b"the agent's saves fail"
        except (OSError, HTTPException) as error:
            status, body = 500, f"the link failed: {error!r}".encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.forward()

    def do_POST(self) -> None:
        self.forward()


if __name__ == "__main__":
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
