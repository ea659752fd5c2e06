"""The HTTP server on $PORT that every side of `quorate-bench sync` runs. Its files are in the working directory.

POST /rows        commits a row of 200 bytes
GET  /rows/last   returns the id of the last row
GET  /rows/count  returns the number of rows
POST /file        appends a line to the file
GET  /file        returns the file
POST /uploads     writes the body to a new file
"""

import argparse
import mmap
import os
import queue
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from sync_stores import Dqlite, Postgres, ReconnectingSqlite, Sqlite, Store

MIB = 1 << 20

# Output would not wait for a file named *.log.
FILE = "events.dat"

# SQLite and dqlite allow one writer at a time, so they get one connection.
POSTGRES_CONNECTIONS = 16

pool: queue.LifoQueue[Store] = queue.LifoQueue()


@contextmanager
def connection() -> Iterator[Store]:
    store = pool.get()
    try:
        yield store
    finally:
        pool.put(store)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    # The head and the body leave in one packet.
    wbufsize = -1

    def do_POST(self) -> None:
        if self.path == "/rows":
            with connection() as store:
                store.execute(f"insert into notes (body) values ('{os.urandom(100).hex()}')")
        elif self.path == "/file":
            with open(FILE, "a") as file:
                file.write(f"{os.urandom(50).hex()}\n")
        elif self.path == "/uploads":
            self.store_upload()
        else:
            self.send_error(404)
            return
        self.respond(b"ok")

    def do_GET(self) -> None:
        if self.path == "/rows/last":
            self.query("select coalesce(max(id), 0) from notes")
        elif self.path == "/rows/count":
            self.query("select count(*) from notes")
        elif self.path == "/file":
            self.send_head(os.path.getsize(FILE))
            self.wfile.flush()
            with open(FILE, "rb") as file:
                self.connection.sendfile(file)
        else:
            self.send_error(404)

    def store_upload(self) -> None:
        length = int(self.headers["Content-Length"])
        with open(f"upload-{uuid.uuid4()}", "wb") as file:
            file.writelines(self.rfile.read(min(MIB, length - offset)) for offset in range(0, length, MIB))
            if file.tell() != length:
                raise EOFError("the upload is incomplete")

    def query(self, sql: str) -> None:
        with connection() as store:
            number = store.number(sql)
        self.respond(b"%d" % number)

    def send_head(self, length: int) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", str(length))
        self.end_headers()

    def respond(self, body: bytes) -> None:
        self.send_head(len(body))
        self.wfile.write(body)


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 256


def fill(path: str, length: int) -> None:
    with open(path, "wb") as file:
        file.writelines(os.urandom(min(MIB, length - offset)) for offset in range(0, length, MIB))


def open_database(arguments: argparse.Namespace) -> None:
    if arguments.postgres:
        for _ in range(POSTGRES_CONNECTIONS):
            pool.put(Postgres(arguments.postgres))
    elif arguments.dqlite:
        pool.put(Dqlite(arguments.dqlite))
    else:
        pool.put(ReconnectingSqlite() if arguments.reconnect else Sqlite())
    key = "bigserial" if arguments.postgres else "integer"
    with connection() as store:
        store.execute(f"create table if not exists notes (id {key} primary key, body text)")
        for _ in range(arguments.database_mib):
            store.execute("create table if not exists ballast (body blob)")
            store.execute(f"insert into ballast values (randomblob({MIB}))")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--dqlite", type=int, metavar="PORT", help="keep the rows in dqlite, instead of SQLite")
    parser.add_argument("--postgres", type=int, metavar="PORT", help="keep the rows in PostgreSQL, instead of SQLite")
    parser.add_argument("--reconnect", action="store_true", help="open SQLite's database for each request")
    parser.add_argument("--database-mib", type=int, default=0, help="add so much other data to SQLite's database")
    parser.add_argument("--file-bytes", type=int, default=0, help="the first size of the file")
    parser.add_argument("--mapping-bytes", type=int, default=0, help="keep a writable mapping of a file of this size")
    arguments = parser.parse_args()

    open_database(arguments)
    fill(FILE, arguments.file_bytes)
    if arguments.mapping_bytes:
        fill("mapped.dat", arguments.mapping_bytes)
        with open("mapped.dat", "r+b") as file:
            mapping = mmap.mmap(file.fileno(), 0)
        # The mapping is written once, and stays open while the server runs.
        mapping[0] ^= 1
    Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()


if __name__ == "__main__":
    main()
