"""An agent that stores its state in an SQLite file and keeps it across migrations. See docs/reference/checkpoints.md."""

import http.client
import os
import shutil
import signal
import socket
import sqlite3
import time
from contextlib import closing
from pathlib import Path

DATABASE, COPY = Path("tally.db"), Path("tally-copy.db")


def call(method, path, body=None):
    """Calls the local API, retrying until the response is final. Returns its status and body."""
    headers = {"Authorization": "Bearer " + os.environ["QUORATE_API_TOKEN"]}
    while True:
        try:
            with closing(http.client.HTTPConnection("localhost")) as connection:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.connect(os.environ["QUORATE_API_SOCKET"])
                connection.request(method, path, body, headers)
                answer = connection.getresponse()
                if answer.status != 304 and answer.status < 500:
                    return answer.status, answer.read().decode()
        except (OSError, http.client.HTTPException):
            pass  # The runner is restarting.
        time.sleep(0.1)


def resume():
    """Opens a copy of the latest checkpoint. Files left by an earlier process are discarded."""
    for stale in (DATABASE, COPY):
        stale.unlink(missing_ok=True)
        Path(f"{stale}-journal").unlink(missing_ok=True)
    if os.path.exists(os.environ["QUORATE_CHECKPOINT"]):
        shutil.copyfile(os.environ["QUORATE_CHECKPOINT"], DATABASE)
    database = sqlite3.connect(DATABASE, isolation_level=None)
    database.execute("CREATE TABLE IF NOT EXISTS tally (at REAL, container TEXT)")
    return database


def rows(database):
    return database.execute("SELECT count(*) FROM tally").fetchone()[0]


def save(database):
    """Uploads a consistent copy of the database. It is saved only once the upload is acknowledged."""
    with closing(sqlite3.connect(COPY)) as copy:
        database.backup(copy)
    status, answer = call("PUT", "/v1/checkpoint", COPY.read_bytes())
    print(f"saved {rows(database)} rows" if status == 200 else f"not saved: {answer}", flush=True)


def main():
    # A blocked signal stays pending until the loop handles it, so it cannot interrupt a write.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    if not os.access(".", os.W_OK):
        os.chdir(Path.home())  # The container's working directory may not be writable by agents.
    status, answer = call("GET", "/v1/active")  # A standby process waits here for the cutover.
    if status != 200:
        raise SystemExit(answer)
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    with closing(resume()) as database:
        print(f"resumed with {rows(database)} rows", flush=True)
        while True:
            database.execute("INSERT INTO tally VALUES (?, ?)", (time.time(), os.environ["QUORATE_CONTAINER"]))
            if asked := signal.sigtimedwait({signal.SIGUSR1, signal.SIGTERM}, 0.2):
                save(database)
                if asked.si_signo == signal.SIGTERM:
                    return


if __name__ == "__main__":
    main()
