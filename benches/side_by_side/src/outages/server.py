"""The agent of the benchmark. `GET /N` streams one byte a second for N seconds, and ends with one more."""

import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        seconds = int(self.path.strip("/"))
        self.send_response(200)
        self.send_header("Content-Length", str(seconds + 1))
        self.end_headers()
        for _ in range(seconds):
            self.wfile.write(b".")
            time.sleep(1)
        self.wfile.write(b".")


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
