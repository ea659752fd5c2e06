"""An agent that prints its inputs. With a port it serves its mark over HTTP, and without one it gives a key a state and a timer."""

import http.client
import json
import os
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

PREFIX = sys.argv[1]


class Page(BaseHTTPRequestHandler):
    """Each request is also a line in the log."""

    def do_GET(self) -> None:
        page = f"{PREFIX}-page".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)


def commit() -> bool:
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(os.environ["QUORATE_API_SOCKET"])
    timer = {"name": f"{PREFIX}-timer", "after_seconds": 86400}
    body = {"key": f"{PREFIX}-key", "state": f"{PREFIX}-state", "timers": {"set": [timer]}}
    headers = {"Authorization": f"Bearer {os.environ['QUORATE_API_TOKEN']}", "Content-Type": "application/json"}
    connection.request("POST", "/v1/commit", json.dumps(body), headers)
    response = connection.getresponse()
    print(response.status, response.read())
    return response.status < 300


print(f"{PREFIX}-output", os.environ.get("SECRET"), os.environ.get("SETTING"))
if len(sys.argv) > 2:
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("127.0.0.1", int(sys.argv[2])), Page).serve_forever()
while not commit():
    time.sleep(0.2)
time.sleep(86400)
