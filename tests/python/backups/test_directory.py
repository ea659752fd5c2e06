"""Backups to a directory: the schedule, pruning, failures and changes of the leader and the CA."""

import shutil
from pathlib import Path

from harness import until

from .backup_case import MANAGERS, OTHER_RECIPIENT, RECIPIENT, BackupTest


class Directory(BackupTest):
    def setUp(self) -> None:
        self.dir = self.cluster.home / self._testMethodName
        self.addCleanup(self.turn_off)

    def turn_on(self, settings: str = "") -> dict:
        self.quorate(f"cluster settings backups.recipients={RECIPIENT} backups.dir={self.dir} {settings}")
        return self.saved_after("directory", 0)

    def turn_off(self) -> None:
        self.quorate("cluster settings" + "".join(f" --unset backups.{key}" for key in ("recipients", "dir", "keep", "every")))
        until("backups are off", lambda: not self.destination("directory"))

    def files(self) -> set[str]:
        return {str(file) for file in self.dir.iterdir()}

    def test_backups_are_off_without_valid_recipients(self) -> None:
        self.assertIn("backups are off", self.quorate("backup status"))
        self.assertIn("backups.recipients=", self.quorate("backup now", code=1))
        mistyped = "recipients=" + RECIPIENT.replace("5nsf", "5nfs")
        for setting in ("recipients=AGE-SECRET-KEY-1X", mistyped, "every=0s", "dir=relative", "s3.url=s3://bucket"):
            error = self.quorate(f"cluster settings backups.{setting}", code=2)
            self.assertIn("backups." + setting.partition("=")[0], error)
            self.assertNotIn("AGE-SECRET-KEY-1X", error)

    def test_recipients_alone_give_daily_backups_beside_the_data_directory(self) -> None:
        self.quorate(f"cluster settings backups.recipients={RECIPIENT}")
        saved = self.saved_after("directory", 0)
        file = Path(saved["file"])
        self.assertEqual(file.parent, self.cluster.directory / f"manager-{saved['manager']}-backups")
        self.assertEqual((file.stat().st_size, file.stat().st_mode & 0o777), (saved["bytes"], 0o600))
        self.assertEqual(self.inspect(file.parent)["revision"], saved["revision"])
        until("the metrics show the interval", lambda: self.metric("interval_seconds", "directory") == 86400)
        until("cluster status shows the age", lambda: " ago" in self.quorate("cluster status").partition("last backup")[2])

    def test_a_new_ca_and_new_recipients_are_backed_up_at_once(self) -> None:
        first = self.turn_on()
        self.quorate("cluster ca rotate")
        second = self.saved_after("directory", first["revision"])
        self.quorate(f"cluster settings backups.recipients={OTHER_RECIPIENT}")
        third = self.saved_after("directory", second["revision"])
        self.assertEqual(self.inspect(self.dir, "other.key")["revision"], third["revision"])
        self.assertIn("another key", self.quorate(f"cluster snapshot inspect {self.dir} --identity backup.key", code=1))

    def test_the_schedule_prunes_only_the_files_of_this_cluster(self) -> None:
        self.dir.mkdir()
        cluster = self.get("cluster/status")["cluster_id"]
        others = {f"{self.dir}/notes.txt", f"{self.dir}/quorate-20200101T000000Z-other-1.backup"}
        for file in [*others, f"{self.dir}/quorate-20200101T000000Z-{cluster}-1.backup.partial"]:
            Path(file).touch()
        saved = self.turn_on("backups.every=1s backups.keep=2")
        for _ in range(3):
            saved = self.saved_after("directory", saved["revision"])
        self.quorate("cluster settings backups.every=8760h")
        last = [self.back_up()["file"] for _ in range(2)]
        self.assertEqual(self.files(), others | set(last))

    def test_a_new_leader_neither_repeats_nor_skips_a_backup(self) -> None:
        first = self.turn_on("backups.keep=0")
        self.cluster.kill(f"manager-{first['manager']}")
        self.addCleanup(self.cluster.start, f"manager-{first['manager']}")
        second = self.back_up()
        self.assertNotEqual(second["manager"], first["manager"])
        self.assertEqual(self.files(), {first["file"], second["file"]})
        self.quorate("cluster settings backups.every=1s")
        self.saved_after("directory", second["revision"])

    def test_a_failure_is_shown_and_retried(self) -> None:
        first = self.turn_on()
        shutil.rmtree(self.dir)
        self.dir.touch()
        self.assertIn("cannot write to", self.quorate("backup now", code=1))
        self.assert_failure_is_shown("directory", "cannot write to")
        self.assertEqual(self.destination("directory")["last_success"], first)
        # The interval limits the delay between retries.
        self.quorate("cluster settings backups.every=1s")
        until("the backup is retried", lambda: self.destination("directory")["failures"] >= 3)
        self.dir.unlink()
        self.saved_after("directory", first["revision"])
        self.assertIsNone(self.destination("directory")["problem"])

    def test_the_last_backup_with_a_lost_blob_is_kept(self) -> None:
        self.store_checkpoint("shop", 100_000)
        self.addCleanup(self.quorate, "agent rm shop --yes")
        blobs = [self.cluster.directory / name / "blobs" for name in MANAGERS]

        def copies() -> list[Path]:
            return [file for one in blobs for file in one.iterdir() if len(file.name) == 64]

        until("every manager has the blob", lambda: len(copies()) == 3)
        complete = self.turn_on("backups.keep=1")
        for file in copies():
            file.unlink()
        self.back_up()
        last = self.back_up()
        self.assertEqual(self.files(), {complete["file"], last["file"]})
        self.assertIn("lacks data", self.destination("directory")["problem"])
        # Turning backups off drops the record of which one was complete.
        self.turn_off()
        self.turn_on("backups.keep=1")
        self.assertIn(complete["file"], self.files())

    def test_backups_of_other_clusters_in_the_same_place_are_pointed_out(self) -> None:
        own = self.turn_on()["file"]
        line = f"cluster snapshot inspect {self.dir} --identity backup.key"
        earlier, later = (f"quorate-{year}0101T000000Z-other-{year}.backup" for year in (2020, 2220))
        (self.dir / earlier).touch()
        said = self.run_quorate(line).stderr
        self.assertIn(f"using {own}", said)
        self.assertIn(f"another cluster, up to {earlier}", said)
        (self.dir / later).touch()
        self.assertIn(f"their newest are {later}, {Path(own).name}", self.quorate(line, code=1))
