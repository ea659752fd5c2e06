"""An HTTP server on $PORT for state.db: POST commits a row and returns its id.

Arguments: SQLite's journal mode, and the MiB of other data in the database.
"""

import os
import sqlite3
import sys
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

lock = threading.Lock()
db = sqlite3.connect("state.db", isolation_level=None, check_same_thread=False)
db.execute(f"pragma journal_mode = {sys.argv[1]}")
db.execute("begin")
db.execute("create table notes (id integer primary key, body blob)")
db.execute("create table ballast (body blob)")
db.executemany("insert into ballast values (?)", ([os.urandom(1 << 20)] for _ in range(int(sys.argv[2]))))
db.execute("commit")


class Handler(BaseHTTPRequestHandler):
    # The head and the body leave in one packet.
    wbufsize = -1

    def do_POST(self) -> None:
        with lock:
            row = db.execute("insert into notes (body) values (?)", [os.urandom(200)]).lastrowid
        body = str(row or 0).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingTCPServer.request_queue_size = 256
ThreadingTCPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
