"""A guest book in an SQLite file beside its code. It uses only the standard library, and knows nothing of Quorate.

GET lists the entries as JSON, and POST adds its body as an entry.
"""

import json
import os
import sqlite3
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MAX_ENTRY_BYTES = 1000


class GuestBook(BaseHTTPRequestHandler):
    db: sqlite3.Connection
    lock = threading.Lock()

    def do_GET(self) -> None:
        with self.lock:
            entries = [text for (text,) in self.db.execute("SELECT text FROM entries ORDER BY id")]
        self.respond(200, entries)

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or not 0 < int(length) <= MAX_ENTRY_BYTES:
            self.respond(400, {"error": f"send an entry of 1 to {MAX_ENTRY_BYTES} bytes as the body"})
            return
        text = self.rfile.read(int(length)).decode(errors="replace")
        with self.lock, self.db:
            number = self.db.execute("INSERT INTO entries (text) VALUES (?)", [text]).lastrowid
        self.respond(201, {"id": number})

    def respond(self, status: int, value: object) -> None:
        body = json.dumps(value, ensure_ascii=False).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    GuestBook.db = sqlite3.connect("guestbook.db", check_same_thread=False)
    GuestBook.db.execute("PRAGMA journal_mode = WAL")
    GuestBook.db.execute("CREATE TABLE IF NOT EXISTS entries (id INTEGER PRIMARY KEY, text TEXT)")
    ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8000"))), GuestBook).serve_forever()
