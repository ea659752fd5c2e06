"""Connections to SQLite, dqlite and PostgreSQL with one interface, for `sync_server.py`. They need no Python package."""

import ctypes
import socket
import sqlite3
import struct
from contextlib import closing
from typing import Protocol

DATABASE = "rows.db"


class Store(Protocol):
    def execute(self, sql: str) -> None:
        """Runs and commits a statement."""

    def number(self, sql: str) -> int:
        """Runs a query whose result is one integer."""


class Sqlite:
    """A connection in WAL mode, which flushes the log at each commit."""

    def __init__(self) -> None:
        self.db = sqlite3.connect(DATABASE, isolation_level=None, check_same_thread=False)
        self.db.execute("pragma journal_mode = wal")
        self.db.execute("pragma synchronous = full")

    def execute(self, sql: str) -> None:
        self.db.execute(sql)

    def number(self, sql: str) -> int:
        return int(self.db.execute(sql).fetchall()[0][0])


class ReconnectingSqlite:
    """Opens the database for each statement, as Django does for each request."""

    def execute(self, sql: str) -> None:
        with closing(Sqlite().db) as db:
            db.execute(sql)

    def number(self, sql: str) -> int:
        with closing(sqlite3.connect(DATABASE)) as db:
            return int(db.execute(sql).fetchall()[0][0])


class Dqlite:
    """A connection to the leader: https://canonical.com/dqlite/docs/reference/wire-protocol"""

    VERSION = 1
    LEADER = 0
    OPEN = 3
    EXEC_SQL = 8
    QUERY_SQL = 9
    FAILURE = 0
    WORD = 8

    def __init__(self, port: int) -> None:
        self.connect(port)
        address = self.request(self.LEADER, bytes(self.WORD))[self.WORD :].rstrip(b"\0")
        self.reader.close()
        self.socket.close()
        self.connect(int(address.rpartition(b":")[2]))
        opened = self.request(self.OPEN, self.text("rows") + bytes(self.WORD) + self.text(""))
        self.database = opened[:4].ljust(self.WORD, b"\0")

    def connect(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(self.VERSION.to_bytes(self.WORD, "little"))
        self.reader = self.socket.makefile("rb")

    def text(self, value: str) -> bytes:
        encoded = value.encode()
        return encoded.ljust((len(encoded) // self.WORD + 1) * self.WORD, b"\0")

    def request(self, kind: int, body: bytes) -> bytes:
        self.socket.sendall(struct.pack("<IB3x", len(body) // self.WORD, kind) + body)
        header = self.reader.read(self.WORD)
        response = self.reader.read(int.from_bytes(header[:4], "little") * self.WORD)
        if header[4] == self.FAILURE:
            raise RuntimeError(f"dqlite failed: {response[self.WORD :]!r}")
        return response

    def execute(self, sql: str) -> None:
        self.request(self.EXEC_SQL, self.database + self.text(sql))

    def number(self, sql: str) -> int:
        rows = self.request(self.QUERY_SQL, self.database + self.text(sql))
        # The last word marks the end of the rows.
        return int.from_bytes(rows[-2 * self.WORD : -self.WORD], "little")


class Postgres:
    """A connection through libpq, which comes with PostgreSQL."""

    COMMAND_OK = 1
    TUPLES_OK = 2

    def __init__(self, port: int) -> None:
        self.pq = ctypes.CDLL("libpq.so.5")
        self.pq.PQconnectdb.restype = ctypes.c_void_p
        self.pq.PQexec.restype = ctypes.c_void_p
        self.pq.PQerrorMessage.restype = ctypes.c_char_p
        self.pq.PQgetvalue.restype = ctypes.c_char_p
        self.connection = ctypes.c_void_p(self.pq.PQconnectdb(f"host=127.0.0.1 port={port} user=postgres".encode()))

    def run(self, sql: str, expected: int) -> ctypes.c_void_p:
        result = ctypes.c_void_p(self.pq.PQexec(self.connection, sql.encode()))
        if self.pq.PQresultStatus(result) != expected:
            raise RuntimeError(f"PostgreSQL failed: {self.pq.PQerrorMessage(self.connection)!r}")
        return result

    def execute(self, sql: str) -> None:
        self.pq.PQclear(self.run(sql, self.COMMAND_OK))

    def number(self, sql: str) -> int:
        result = self.run(sql, self.TUPLES_OK)
        value = int(self.pq.PQgetvalue(result, 0, 0))
        self.pq.PQclear(result)
        return value
