"""Runs numbered transactions in a real program, and checks its files. The program knows nothing of Quorate.

    programs.py PROGRAM            checks the files in `QUORATE_STATE_DIR`, and prints the number of their last transaction
    programs.py PROGRAM JOURNAL    checks them, and then writes until it is killed

A transaction overwrites a few scattered records with values that depend only on its number. So the last number determines all
records, and a missing or partial transaction shows even if the program's own check passes.
"""

import io
import itertools
import json
import os
import random
import socket
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

KEYS = 512
WRITES = 4

Records = dict[int, str]


def transaction(number: int) -> Records:
    values = random.Random(number)
    keys = ((number * WRITES + index) * 197 % KEYS for index in range(WRITES))
    return {key: f"{number}:{values.randbytes(values.randrange(4000)).hex()}" for key in keys}


def last_transaction(records: Records) -> int:
    """Fails unless the records are the result of all transactions up to that one."""
    last = max((int(value.partition(":")[0]) for value in records.values()), default=0)
    expected: Records = {}
    for number in range(max(1, last - KEYS // WRITES), last + 1):
        expected |= transaction(number)
    wrong = [key for key in range(KEYS) if records.get(key) != expected.get(key)]
    assert not wrong, f"the records {wrong} are not as transaction {last} left them"
    return last


def run(*command: str | Path) -> bytes:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    assert done.returncode == 0, done
    return done.stdout


def serve(command: list[str | Path], is_ready: Callable[[], bool]) -> subprocess.Popen[bytes]:
    server = subprocess.Popen(command, stdout=sys.stderr)
    while not is_ready():
        assert server.poll() is None, f"{command[0]} exited with {server.returncode}"
        time.sleep(0.1)
    return server


class Sqlite:
    def __init__(self, mode: str, _scratch: Path) -> None:
        self.db = sqlite3.connect("data.db")
        assert self.db.execute(f"PRAGMA journal_mode = {mode}").fetchone() == (mode,)
        self.db.execute("CREATE TABLE IF NOT EXISTS records (key INTEGER PRIMARY KEY, value TEXT)")
        self.db.execute("CREATE INDEX IF NOT EXISTS by_value ON records (substr(value, 1, 40))")

    def check(self) -> Records:
        result = self.db.execute("PRAGMA integrity_check").fetchall()
        assert result == [("ok",)], result
        return dict(self.db.execute("SELECT key, value FROM records"))

    def write(self, number: int) -> None:
        with self.db:
            self.db.executemany("REPLACE INTO records VALUES (?, ?)", transaction(number).items())

    def close(self) -> None:
        self.db.close()


class Redis:
    def __init__(self, scratch: Path) -> None:
        path = scratch / "socket"
        self.cli = ["redis-cli", "-s", path]
        # With `everysec` and a slow disk, Redis replies before it writes. A rewrite would delete files during the check.
        options = ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]
        self.server = serve(
            ["redis-server", "--port", "0", "--unixsocket", path, *options],
            lambda: b"PONG" in subprocess.run([*self.cli, "ping"], capture_output=True, check=False).stdout,
        )
        self.connection = socket.socket(socket.AF_UNIX)
        self.connection.connect(str(path))
        self.replies = self.connection.makefile("rb")

    def check(self) -> Records:
        # The server has dropped a torn last command, which a crash may leave too. It refuses any other damage.
        run("redis-check-aof", "appendonlydir/appendonly.aof.manifest")
        words = run(*self.cli, "hgetall", "records").decode().split()
        return dict(zip(map(int, words[::2]), words[1::2], strict=True))

    def write(self, number: int) -> None:
        fields = " ".join(f"{key} {value}" for key, value in transaction(number).items())
        self.connection.sendall(f"HSET records {fields}\r\n".encode())
        reply = self.replies.readline()
        assert reply.startswith(b":"), reply
        if number % 100 == 0:
            # The reply is an error if the last rewrite is still running.
            self.connection.sendall(b"BGREWRITEAOF\r\n")
            self.replies.readline()

    def close(self) -> None:
        self.server.kill()
        self.server.wait()


class Postgres:
    def __init__(self, scratch: Path) -> None:
        self.bin = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
        os.environ.update(PGDATA="data", PGHOST=str(scratch), PGDATABASE="postgres", LC_ALL="C")
        if not Path("data").exists():
            run(self.bin / "initdb", "--data-checksums", "--no-sync")
        # Its process id may be in use here, and the original of a downloaded copy still runs.
        Path("data/postmaster.pid").unlink(missing_ok=True)
        self.server = serve(
            [self.bin / "postgres", "-h", "", "-k", scratch],
            lambda: subprocess.run([self.bin / "pg_isready", "--quiet"], check=False).returncode == 0,
        )
        self.psql = [self.bin / "psql", "-XAqt", "--set=ON_ERROR_STOP=1"]
        self.session = subprocess.Popen(self.psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def check(self) -> Records:
        self.execute("CREATE TABLE IF NOT EXISTS records (key integer PRIMARY KEY, value text)")
        run(self.bin / "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check")
        rows = (row.split("|") for row in run(*self.psql, "-c", "TABLE records").decode().split())
        return {int(key): value for key, value in rows}

    def execute(self, statement: str) -> None:
        print(f"{statement}; SELECT 'done';", file=self.session.stdin, flush=True)
        assert self.session.stdout.readline() == "done\n"

    def write(self, number: int) -> None:
        # Otherwise only the WAL would change in a short test.
        if number % 50 == 0:
            self.execute("VACUUM records; CHECKPOINT")
        rows = ", ".join(map(str, transaction(number).items()))
        self.execute(f"INSERT INTO records VALUES {rows} ON CONFLICT (key) DO UPDATE SET value = excluded.value")

    def close(self) -> None:
        self.session.communicate()
        self.server.terminate()
        self.server.wait()


class Lmdb:
    def __init__(self, scratch: Path) -> None:
        import lmdb

        self.scratch = scratch
        self.env = lmdb.open("data", writemap=True)

    def check(self) -> Records:
        # LMDB has no checker, but a compacting copy visits all pages, and fails unless the used and free ones add up.
        self.env.copy(str(self.scratch), compact=True)
        with self.env.begin() as reader:
            records = {int(key): value.decode() for key, value in reader.cursor()}
        assert len(records) == self.env.stat()["entries"]
        return records

    def write(self, number: int) -> None:
        with self.env.begin(write=True) as writer:
            for key, value in transaction(number).items():
                writer.put(str(key).encode(), value.encode())

    def close(self) -> None:
        self.env.close()


class Git:
    def __init__(self, _scratch: Path) -> None:
        self.git = partial(run, "git", "-c", "user.name=Test", "-c", "user.email=test@example.org")
        if not Path(".git").exists():
            self.git("init")
            Path("records").mkdir()
            Path("README").touch()
            self.commit("first")
        # After a crash, git asks its user to remove these.
        for lock in [*Path(".git").rglob("*.lock"), *Path(".git").glob("packed-refs.new")]:
            lock.unlink()

    def check(self) -> Records:
        self.git("fsck", "--full", "--strict")
        with tarfile.open(fileobj=io.BytesIO(self.git("archive", "HEAD"))) as tree:
            return {int(Path(one.name).name): tree.extractfile(one).read().decode() for one in tree if one.size}

    def commit(self, message: str) -> None:
        self.git("add", "--all")
        self.git("commit", "--message", message)

    def write(self, number: int) -> None:
        if number % 20 == 0:
            self.git("gc", "--force", "--prune=now")
        for key, value in transaction(number).items():
            Path("records", str(key)).write_text(value)
        self.commit(str(number))

    def close(self) -> None:
        pass


PROGRAMS = {
    "sqlite-wal": partial(Sqlite, "wal"),
    "sqlite-rollback": partial(Sqlite, "delete"),
    "redis": Redis,
    "postgres": Postgres,
    "lmdb": Lmdb,
    "git": Git,
}


def check(name: str, scratch: Path) -> None:
    with closing(PROGRAMS[name](scratch)) as program:
        print(last_transaction(program.check()))


def write(name: str, scratch: Path, journal: str) -> None:
    """Each line of the journal has an event, its value, and a Unix time in milliseconds from after the event."""

    def record(event: str, value: object) -> None:
        with open(journal, "a") as file:
            file.write(json.dumps([event, value, time.time() * 1000]) + "\n")

    try:
        program = PROGRAMS[name](scratch)
        last = last_transaction(program.check())
        record("found", last)
        for number in itertools.count(last + 1):
            program.write(number)
            record("wrote", number)
            # Some cuts fit into a gap, and others need a pause.
            time.sleep(random.expovariate(100))
    except Exception:
        record("failed", traceback.format_exc())
        raise


if __name__ == "__main__":
    os.chdir(os.environ["QUORATE_STATE_DIR"])
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        (write if sys.argv[2:] else check)(sys.argv[1], Path(directory), *sys.argv[2:])
