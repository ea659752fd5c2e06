"""Commits one row at a time to state.db, in WAL mode with SQLite's default `synchronous = full`.

Arguments: a log that gets the time of each commit, and the commits a second (0 for no limit).
"""

import os
import sqlite3
import sys
import time

rate = int(sys.argv[2])
db = sqlite3.connect("state.db", isolation_level=None, timeout=30)
db.execute("pragma journal_mode = wal")
db.execute("create table notes (id integer primary key, body blob)")
with open(sys.argv[1], "w", buffering=1) as log:
    due = time.monotonic()
    while True:
        db.execute("insert into notes (body) values (?)", [os.urandom(200)])
        log.write(f"{time.time_ns() // 1000}\n")
        if rate:
            due += 1 / rate
            time.sleep(max(0, due - time.monotonic()))
