"""A guestbook that keeps its entries in SQLite, and one uploaded file for each entry.

Usage: PORT=8000 python3 guestbook.py DATA_DIRECTORY JOURNAL_MODE SYNCHRONOUS [consume]

    GET  /                      the id of this process
    GET  /PROCESS               checks the database and the uploads, and lists the entries
    POST /PROCESS/AFTER/ENTRY   adds an entry, if AFTER is the last one (0 for none); the body is its upload

A request for another process, or after another entry, gets 409. An entry and its upload are synced before the response,
unless SYNCHRONOUS is OFF.

If JOURNAL_MODE is `json`, the entries are in one JSON file instead, which is rewritten in place and never synced.

With `consume`, the program also stores each message of its mailbox as an entry, and then acknowledges it.
"""

import hashlib
import json
import os
import sqlite3
import sys
import threading
import time
import uuid
from collections.abc import Callable
from functools import cache
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

DATA = Path(sys.argv[1]).absolute()
PROCESS = uuid.uuid4().hex
LOCK = threading.Lock()
IS_JSON = sys.argv[2] == "json"
JSON_FILE = DATA / "guestbook.json"

Response = tuple[int, object]


@cache
def database() -> sqlite3.Connection:
    """Opens the database on first use, so that damage is reported in a response and does not prevent the start."""
    db = sqlite3.connect(DATA / "guestbook.db", check_same_thread=False)
    db.execute(f"PRAGMA synchronous = {sys.argv[3]}")
    db.execute(f"PRAGMA journal_mode = {sys.argv[2]}")
    # The log wraps around several times even in a short run.
    db.execute("PRAGMA wal_autocheckpoint = 100")
    db.execute("CREATE TABLE IF NOT EXISTS entries (position INTEGER PRIMARY KEY, entry INTEGER, sha256 TEXT)")
    db.execute("CREATE INDEX IF NOT EXISTS by_hash ON entries (sha256)")
    return db


def read_json() -> list[tuple[int, str]]:
    if not JSON_FILE.exists():
        return []
    return [(entry, sha256) for entry, sha256 in json.loads(JSON_FILE.read_bytes())]


def rewrite_json(rows: list[tuple[int, str]]) -> None:
    while True:
        try:
            with open(JSON_FILE, "w") as file:
                # A file of a megabyte is incomplete for about this long.
                time.sleep(0.02)
                json.dump(rows, file)
            return
        except OSError as error:
            # If the program gave up on a full disk, it would destroy its own data.
            print(f"cannot rewrite {JSON_FILE}: {error}", file=sys.stderr)
            time.sleep(0.2)


def last_entry() -> int:
    if IS_JSON:
        rows = read_json()[-1:]
    else:
        rows = database().execute("SELECT entry, sha256 FROM entries ORDER BY position DESC LIMIT 1").fetchall()
    return rows[0][0] if rows else 0


def upload_of(entry: int) -> Path:
    return DATA / "uploads" / str(entry // 50) / str(entry)


def sync(path: Path) -> None:
    if sys.argv[3] == "OFF":
        return
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def add(after: int, entry: int, upload: bytes) -> Response:
    last = last_entry()
    if last != after:
        return 409, f"the last entry is {last}"
    store(entry, upload)
    return 200, entry


def store(entry: int, upload: bytes) -> None:
    partial, path = DATA / "upload.partial", upload_of(entry)
    partial.write_bytes(upload)
    sync(partial)
    path.parent.mkdir(parents=True, exist_ok=True)
    partial.rename(path)
    for directory in (path.parent, path.parent.parent, DATA):
        sync(directory)
    row = (entry, hashlib.sha256(upload).hexdigest())
    if IS_JSON:
        rewrite_json([*read_json(), row])
    else:
        with database() as db:
            db.execute("INSERT INTO entries (entry, sha256) VALUES (?, ?)", row)


def local_api(path: str, body: object) -> Any:
    headers = {"Authorization": f"Bearer {os.environ['QUORATE_API_TOKEN']}", "Content-Type": "application/json"}
    request = Request(f"{os.environ['QUORATE_API_URL']}/v1/{path}", json.dumps(body).encode(), headers)
    with build_opener(ProxyHandler({})).open(request, timeout=30) as response:
        return json.load(response)


def consume() -> None:
    done: list[int] = []
    while True:
        try:
            # The three ways to acknowledge take turns: an `ack`, a commit, and the next `receive`.
            if done and done[0] % 3 == 0:
                local_api("hub/ack", {"numbers": done})
                done = []
            elif done and done[0] % 3 == 1:
                local_api("commit", {"ack": done})
                done = []
            messages = local_api("hub/receive", {"ack": done, "max": 10, "wait_seconds": 2})["messages"]
            for message in messages:
                entry = int(message["text"])
                with LOCK:
                    if not database().execute("SELECT 1 FROM entries WHERE entry = ?", (entry,)).fetchall():
                        store(entry, message["text"].encode() * 100)
            done = [message["number"] for message in messages]
        except (OSError, HTTPException, sqlite3.Error) as error:
            # The messages are delivered again after their deadline.
            print(f"cannot consume: {error}", file=sys.stderr)
            done = []
            time.sleep(0.2)


def has_upload(entry: int, sha256: str) -> bool:
    path = upload_of(entry)
    return path.is_file() and hashlib.sha256(path.read_bytes()).hexdigest() == sha256


def audit() -> Response:
    try:
        if IS_JSON:
            integrity = "ok"
            rows = read_json()
        else:
            integrity = "; ".join(line for (line,) in database().execute("PRAGMA integrity_check"))
            rows = database().execute("SELECT entry, sha256 FROM entries ORDER BY position").fetchall()
    except sqlite3.OperationalError:
        # A full disk is not damage.
        raise
    except (sqlite3.DatabaseError, ValueError) as error:
        integrity, rows = str(error), []
    return 200, {
        "process": PROCESS,
        # The path is the same in every container.
        "directory": f"{os.environ.get('QUORATE_CONTAINER')}:{DATA}",
        "integrity": integrity,
        "rows": [entry for entry, _ in rows],
        "bad_uploads": [entry for entry, sha256 in rows if not has_upload(entry, sha256)],
    }


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/":
            self.respond(200, PROCESS)
        else:
            self.run(self.path[1:], audit)

    def do_POST(self) -> None:
        process, after, entry = self.path[1:].split("/")
        length = int(self.headers["Content-Length"])
        upload = self.rfile.read(length)
        if len(upload) == length:
            self.run(process, lambda: add(int(after), int(entry), upload))

    def run(self, process: str, action: Callable[[], Response]) -> None:
        try:
            with LOCK:
                response = action() if process == PROCESS else (409, "this is another process")
        except (OSError, sqlite3.Error, ValueError) as error:
            response = 500, str(error)
        self.respond(*response)

    def respond(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    if sys.argv[4:] == ["consume"]:
        threading.Thread(target=consume, daemon=True).start()
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
