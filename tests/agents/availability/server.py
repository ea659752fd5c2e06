"""A web server for the tests of availability. Usage: server.py DIRECTORY socket|port|never"""

import json
import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import ThreadingUnixStreamServer

DIRECTORY, MODE = Path(sys.argv[1]), sys.argv[2]


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        _, action, *argument = self.path.split("/")
        if action == "hold":
            (DIRECTORY / f"held-{argument[0]}").touch()
            while not (DIRECTORY / "released").exists():
                time.sleep(0.02)
        elif action == "hang-up" and os.environ["QUORATE_REPLICA"] == "1":
            return
        elif action == "close":
            threading.Thread(target=server.shutdown).start()
        elif body and "result" in json.loads(body):
            (DIRECTORY / "released").touch()
        self.send_response(200)
        self.send_header("Mcp-Session-Id", "one")
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_POST = respond


if MODE != "never":
    if MODE == "port":
        server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
    else:
        server = ThreadingUnixStreamServer(os.environ["QUORATE_LISTEN_SOCKET"], Handler)
    with server:
        server.serve_forever()
time.sleep(1000)
