"""Real programs write to a state directory, and their machine dies at a random moment.

Each restore and each downloaded save must pass the program's integrity check, and have all transactions from before its reported time.
"""

import json
import os
import random
import shutil
import subprocess
import time
from pathlib import Path

from harness import PATIENCE, TOOLS

from .save_case import HERE, SaveTest

KILLS = 3


class ProgramTest(SaveTest):
    # Other users may have no access to the Python that runs the tests.
    python = Path("/usr/bin/python3")
    user: str | None = "nobody"
    # The saves that are downloaded and checked before each kill.
    downloads = 4

    def survives(self, program: str) -> None:
        self.command = [self.python, shutil.copy(HERE / "programs.py", self.cluster.home), program]
        self.journal = self.cluster.home / f"{self.agent}.journal"
        self.journal.touch()
        self.journal.chmod(0o666)
        self.deploy(*self.command, self.journal, user=self.user)
        for _ in range(KILLS):
            _, began = self.until("the program writes", lambda: self.events("wrote"))[0]
            save = self.save_after(began)
            for _ in range(self.downloads):
                save = self.save_after(save["saved_at"])
                self.assert_complete(self.check(self.download()), self.events("wrote"), save["saved_at"])
            time.sleep(random.random())
            self.replace_machine(save["saved_at"])

    def events(self, kind: str) -> list[tuple[int, float]]:
        """The transaction numbers and times that the program has recorded on its current machine."""
        events = [json.loads(line) for line in self.journal.read_text().split("\n")[:-1]]
        for event, value, _ in events:
            self.assertNotEqual(event, "failed", value)
        return [(number, at) for event, number, at in events if event == kind]

    def check(self, directory: Path) -> int:
        if self.user:
            subprocess.run(["chown", "-R", self.user, directory], check=True)
        env = {"PATH": os.environ["PATH"], "QUORATE_STATE_DIR": str(directory)}
        done = subprocess.run(
            self.command, env=env, user=self.user, capture_output=True, text=True, timeout=4 * PATIENCE, check=False
        )
        self.assertEqual(done.returncode, 0, f"a save is damaged: {done.stderr}")
        return int(done.stdout)

    def replace_machine(self, known_save: int) -> None:
        self.machine.destroy()
        written = self.events("wrote")
        self.journal.write_text("")
        self.start_machine()
        found, _ = self.until("the restored files have passed their check", lambda: self.events("found"))[0]
        saved_at = self.replica()["went_back"]["saved_at"]
        self.assertGreaterEqual(saved_at, known_save)
        self.assert_complete(found, written, saved_at)

    def assert_complete(self, found: int, written: list[tuple[int, float]], saved_at: int) -> None:
        missing = {number: round(saved_at - at, 1) for number, at in written if number > found and at < saved_at}
        with self.subTest(saved_at=saved_at):
            self.assertFalse(missing, "the save lacks these transactions, from so many milliseconds before its time")


class Sqlite(ProgramTest):
    def test_write_ahead_log(self) -> None:
        self.survives("sqlite-wal")

    def test_rollback_journal(self) -> None:
        self.survives("sqlite-rollback")


class Redis(ProgramTest):
    def test_append_only_file(self) -> None:
        self.survives("redis")


class Postgres(ProgramTest):
    downloads = 1

    def test_checkpoints_and_vacuum(self) -> None:
        self.survives("postgres")


class Lmdb(ProgramTest):
    python = TOOLS / "lmdb/bin/python"
    separation = "none"
    user = None

    def test_writable_map(self) -> None:
        self.survives("lmdb")


class Git(ProgramTest):
    def test_commits_and_garbage_collection(self) -> None:
        self.survives("git")
