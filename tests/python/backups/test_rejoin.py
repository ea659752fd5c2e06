"""A restore from a directory after the loss of all managers, with workers that changed since the backup."""

import json
from pathlib import Path

from harness import until

from .backup_case import RECIPIENT, BackupTest


class Rejoin(BackupTest):
    runners = 2

    def start_worker(self, name: str) -> None:
        """Starts or restarts a runner with a new join token."""
        home = self.cluster.directory / name
        home.mkdir(exist_ok=True)
        (home / "token").write_text(self.quorate("cluster join-token create"))
        manager = self.get("cluster/managers")["items"][0]["session"]
        (home / "runner.toml").write_text(
            f'name = "{name}"\ndata_dir = "{home}/data"\nmanagers = ["{manager}"]\njoin_token_file = "{home}/token"\n'
        )
        self.cluster.start(name)
        self.cluster.wait_for_container(name)

    def log(self, name: str) -> str:
        return (self.cluster.directory / f"{name}.log").read_text()

    def chain(self, name: str) -> str:
        return json.loads((self.cluster.directory / name / "identity.json").read_text())["chain"]

    def test_known_workers_return_by_themselves_and_later_ones_with_a_token(self) -> None:
        self.cluster.deploy("web", on_disconnect="exclusive")
        place = self.cluster.home / "backups"
        self.quorate(f"cluster settings backups.recipients={RECIPIENT} backups.dir={place} backups.every=120s")
        first = self.saved_after("directory", 0)
        # A new worker brings the next backup forward, here to 5 s after the last one.
        self.start_worker("runner-3")
        until("a backup has the new worker", lambda: self.inspect(place)["containers"] == 3)
        self.quorate("cluster settings --unset backups.every")
        self.quorate("cluster ca rotate")
        chain = self.chain("runner-2")
        until("the workers have renewed their certificates", lambda: self.chain("runner-2") != chain)
        until("the old CA is gone", lambda: self.get("cluster/status")["ca"]["earlier"] == 0)
        # The automatic backup of the new CA is older than those certificates.
        saved = self.saved_after("directory", first["revision"])
        self.cluster.kill("runner-1")
        self.cluster.start("runner-1")
        for late in ("runner-4", "runner-5"):
            self.start_worker(late)
        self.cluster.kill("runner-5")
        self.assertEqual(self.destination("directory")["last_success"], saved)
        epoch = self.get("agents/web")["epoch"]

        self.destroy_managers()
        self.assertIn("no scheduled backup", self.restore(self.cluster.home, code=1))
        self.assertIn("no scheduled backup of cluster other", self.restore(place, "--cluster other", code=1))
        self.assertIn("another key", self.restore(place, code=1, key="other.key"))
        self.assertIn(f"revision {saved['revision']}\n", self.restore(place))
        self.wait_for_process("web", epoch)
        for known in ("runner-1", "runner-2", "runner-3"):
            until(f"{known} has a session", lambda known=known: self.get(f"containers/{known}")["state"] == "ready")

        # One late worker meets the manager while it still trusts the old CA, and the other one afterwards.
        until("the late worker says what to do", lambda: "join-token create" in self.log("runner-4"))
        self.cluster.kill("runner-4")
        self.start_worker("runner-4")
        until("the old CA is gone", lambda: self.get("cluster/status")["ca"]["earlier"] == 0)
        self.cluster.start("runner-5")
        until("the other one says what to do", lambda: "join-token create" in self.log("runner-5"))
        self.cluster.kill("runner-5")
        self.start_worker("runner-5")

        # The new cluster continues the backups, and leaves those of its predecessor alone.
        self.quorate("cluster settings backups.keep=1 --unset restore.suspended")
        self.back_up()
        self.assertTrue(Path(saved["file"]).exists())
        self.assertEqual(self.inspect(place)["cluster_id"], self.get("cluster/status")["cluster_id"])
