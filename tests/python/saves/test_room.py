"""Saves while the managers' disks are short of space. The disks are mounted in a namespace of the test's own."""

import ctypes
import itertools
import os
import shutil
import subprocess
import time
from pathlib import Path

from harness import until

from quorate import QuorateError

from .save_case import SaveTest

CLONE_NEWNS = 0x20000
MIB = 1 << 20

# Each request appends 20 KB that do not compress, and gets the number of requests so far.
APPENDER = """
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open(os.environ["QUORATE_STATE_DIR"] + "/data", "ab") as file:
            file.write(os.urandom(20_000))
            count = str(file.tell() // 20_000).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(count)))
        self.end_headers()
        self.wfile.write(count)
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


class SmallDisks(SaveTest):
    @classmethod
    def setUpClass(cls) -> None:
        assert ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0, "cannot create a mount namespace; these tests need root"
        subprocess.run(["mount", "--make-rslave", "/"], check=True)
        super().setUpClass()
        for number in (1, 2, 3):
            disk, copy = cls.disk(number), cls.cluster.home / f"copy-{number}"
            cls.cluster.kill(disk.name)
            shutil.copytree(disk, copy)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=160m,mode=700", "tmpfs", disk], check=True)
            cls.addClassCleanup(subprocess.run, ["umount", "--lazy", disk], check=True)
            shutil.copytree(copy, disk, dirs_exist_ok=True)
            cls.cluster.start(disk.name)
        cls.cluster.leader()

    @classmethod
    def disk(cls, manager: int) -> Path:
        return cls.cluster.directory / f"manager-{manager}"

    def setUp(self) -> None:
        super().setUp()
        self.deploy("sleep", "infinity")

    def inside(self, script: str) -> None:
        self.cluster.cli("agent", "exec", self.agent, "--", "sh", "-ec", f'cd "$QUORATE_STATE_DIR"; {script}')

    def assert_saved(self, script: str, name: str) -> None:
        began = time.time() * 1000
        self.inside(script)
        self.save_after(began)
        self.until(f"{name} is saved", lambda: name in self.cluster.cli("agent", "files", self.agent))

    def fill(self, manager: int, left: int) -> None:
        filler = self.disk(manager) / "filler"
        self.addCleanup(filler.unlink)
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - left)

    def manager_of_runner(self) -> int:
        return until("it is connected", lambda: self.client.api("GET", f"containers/{self.machine.name}").get("manager"))

    def test_a_save_that_does_not_fit_takes_no_room(self) -> None:
        before = shutil.disk_usage(self.disk(1)).free
        self.inside('head -c 170M /dev/urandom >"$QUORATE_WORK_DIR/film"; mv "$QUORATE_WORK_DIR/film" .')
        why = self.until("the save fails", lambda: self.replica().get("save_failure"))
        self.assertIn("do not fit on the managers' disks", why)
        self.assertIn('"film"', why)
        self.assertGreater(shutil.disk_usage(self.disk(1)).free, before - 8 * MIB)
        self.assert_saved("rm film; echo >small", "small")

    def test_a_runner_leaves_a_full_manager(self) -> None:
        full = self.manager_of_runner()
        self.fill(full, 12 * MIB)
        self.until("the runner has moved", lambda: self.manager_of_runner() != full)
        self.assert_saved("echo >small", "small")

    def test_a_large_save_goes_to_the_managers_with_room(self) -> None:
        self.fill(self.manager_of_runner(), 45 * MIB)
        self.assert_saved("head -c 20M /dev/urandom >$QUORATE_WORK_DIR/new; mv $QUORATE_WORK_DIR/new large", "large")

    def test_deltas_in_the_log_do_not_fill_the_disks(self) -> None:
        self.cluster.cli("agent", "rm", self.agent, "--yes", "--wait")
        self.deploy("/usr/bin/python3", "-c", APPENDER, on_disconnect="exclusive", expose={})

        def append() -> int | None:
            try:
                answer = self.client.api("POST", f"agents/{self.agent}/proxy/")
            except QuorateError:
                return None
            # A withheld response is replaced by a problem.
            return answer if isinstance(answer, int) else None

        def saved_count() -> int:
            return (self.download() / "data").stat().st_size // 20_000

        self.until("it responds", append)
        self.cluster.deploy("neighbour", command="sleep", args=["infinity"], checkpoint={"directory": True})
        self.addCleanup(self.cluster.cli, "agent", "rm", "neighbour", "--yes", "--wait")
        for manager in (1, 2, 3):
            self.fill(manager, 44 * MIB)
        acknowledged = list(itertools.takewhile(bool, (append() for _ in range(3000))))
        self.assertLess(len(acknowledged), 3000)
        self.assertGreater(min(shutil.disk_usage(self.disk(manager)).free for manager in (1, 2, 3)), 8 * MIB)
        self.assertGreaterEqual(saved_count(), max(acknowledged, default=1))
        self.assertIn(
            "do not fit on the managers' disks",
            self.until("the status has the cause", lambda: self.replica().get("save_failure")),
        )
        self.cluster.cli("agent", "exec", "neighbour", "--", "sh", "-c", 'echo >"$QUORATE_STATE_DIR/small"')
        self.until("the neighbour saves", lambda: "small" in self.cluster.cli("agent", "files", "neighbour"))
        for manager in (1, 2, 3):
            os.truncate(self.disk(manager) / "filler", 0)
        self.assertEqual(self.until("it responds again", append), saved_count())
