"""A web server that reports what it receives. It has no graceful shutdown, so a stop signal ends its calls at once."""

import hashlib
import json
import os
import time
from http.server import BaseHTTPRequestHandler
from itertools import count
from socketserver import ThreadingUnixStreamServer
from urllib.parse import parse_qsl, urlsplit

CONNECTIONS = count(1)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def setup(self):
        super().setup()
        self.number = next(CONNECTIONS)

    def log_message(self, *_):
        pass

    def read_body(self):
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = bytearray()
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def respond(self):
        query = dict(parse_qsl(urlsplit(self.path).query))
        if self.headers["Upgrade"]:
            return self.shout()
        if "ticks" in query:
            return self.tick()
        body = self.read_body()
        time.sleep(float(query.pop("sleep", 0)))
        is_missing = "PATHS" in os.environ and urlsplit(self.path).path not in os.environ["PATHS"].split()
        if self.path == os.environ.get("ONCE") and self.command != "OPTIONS":
            os.environ["PATHS"] = os.environ["PATHS"].replace(self.path, "")
        self.send_response(int(query.pop("status", 404 if is_missing else 200)))
        report = {
            "method": self.command,
            "path": self.path,
            "headers": {name.lower(): value for name, value in self.headers.items()},
            "sha256": hashlib.sha256(body).hexdigest(),
            "version": os.environ.get("VERSION"),
            "connection": self.number,
        }
        data = json.dumps(report).encode()
        for name, value in (query | {"Content-Length": len(data)}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)
        self.close_connection = "hang-up" in query

    do_GET = do_POST = do_PUT = do_OPTIONS = respond

    def tick(self):
        """Sends lines until the client leaves."""
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while True:
            self.wfile.write(b"5\r\ntick\n\r\n")
            time.sleep(0.1)

    def shout(self):
        """Switches protocols, and repeats each line in upper case."""
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: shout\r\n\r\n")
        for line in self.rfile:
            self.wfile.write(line.upper())
        self.close_connection = True


class Server(ThreadingUnixStreamServer):
    request_queue_size = 512
    daemon_threads = True

    def handle_error(self, *_):
        pass


time.sleep(float(os.environ.get("START_SECONDS", "0")))
Server(os.environ["QUORATE_LISTEN_SOCKET"], Handler).serve_forever()
