"""Writes that inotify may not report are saved while their process runs, and the status says when that is expensive."""

import os
import subprocess

from .save_case import HERE, SaveTest

READS_ALL = "each save reads all files"
POLLED = "polled"


class DetectionTest(SaveTest):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        subprocess.run(["cc", "-o", cls.cluster.home / "writer", HERE / "writer.c"], check=True)

    def assert_saved(self, method: str, note: str | None = None) -> None:
        fifo = self.cluster.home / f"{self.agent}.fifo"
        os.mkfifo(fifo)
        fifo.chmod(0o666)
        self.deploy(self.cluster.home / "writer", method, fifo)
        saved_at = 0
        with fifo.open("r+b", buffering=0) as commands:
            # The scans that follow the file's creation may find the first writes by chance.
            for byte in (b"1", b"2", b"3", b"4", b"5"):
                commands.write(byte)
                saved_at = self.wait_for_content(byte, saved_at)
        expected = [note] if note else []
        self.until(f"the notes are {expected}", lambda: self.notes() == expected)
        # An exit would have saved the file too.
        self.assertEqual(self.replica()["restarts"], 0)

    def wait_for_content(self, content: bytes, saved_at: int) -> int:
        def has_content() -> bool:
            nonlocal saved_at
            saved_at = self.save_after(saved_at)["saved_at"]
            file = self.download() / "data"
            return file.exists() and file.read_bytes() == content

        self.until(f"{content!r} is saved", has_content)
        return saved_at

    def notes(self) -> list[str]:
        reason = self.replica()["reason"] or ""
        return [note for note in (READS_ALL, POLLED) if note in reason]


class Rings(DetectionTest):
    # The seccomp filter of the other levels blocks io_uring.
    separation = "none"

    def test_aio(self) -> None:
        self.assert_saved("aio")

    def test_io_uring(self) -> None:
        self.assert_saved("io_uring")

    def test_io_uring_with_a_registered_file(self) -> None:
        self.assert_saved("io_uring-registered")


class Mappings(DetectionTest):
    def test_another_users_mapping_is_seen_without_ptrace(self) -> None:
        self.assert_saved("mapping")
        self.assertNotEqual(int(self.cluster.cli("agent", "exec", self.agent, "--", "id", "-u")), 0)

    def test_all_files_of_a_non_dumpable_process_are_read(self) -> None:
        self.assert_saved("non-dumpable", READS_ALL)


class Polling(DetectionTest):
    # The user namespace has only one user.
    separation = "privileges"
    has_watches = False

    def test_ordinary_writes(self) -> None:
        self.assert_saved("pwrite", POLLED)

    def test_mapped_writes(self) -> None:
        self.assert_saved("mapping", POLLED)
