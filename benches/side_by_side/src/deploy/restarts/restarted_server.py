"""The agent of the benchmark. It keeps its files beside its code, and exits on SIGTERM immediately.

GET  /                  the version, and the id of this process
GET  /count/DIRECTORY   the number of files below a directory, and their bytes
POST /fill/COUNT/BYTES  writes so many files of random bytes below `media`
"""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

VERSION = "v0"
PROCESS = os.urandom(8).hex()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        if self.path.startswith("/count/"):
            tree = os.walk(self.path.removeprefix("/count/"))
            sizes = [os.path.getsize(f"{parent}/{name}") for parent, _, names in tree for name in names]
            self.respond(f"{len(sizes)} {sum(sizes)}")
        else:
            self.respond(f"{VERSION} {PROCESS}")

    def do_POST(self) -> None:
        count, size = map(int, self.path.split("/")[2:])
        for number in range(count):
            os.makedirs(f"media/{number // 100}", exist_ok=True)
            with open(f"media/{number // 100}/{number}", "wb") as file:
                file.write(os.urandom(size))
        self.respond("written")

    def respond(self, body: str) -> None:
        self.wfile.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
