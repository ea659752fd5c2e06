"""The base class of the backup tests. The tests of one class share a cluster."""

import json
import os
import shutil
import subprocess
from typing import Any

from harness import PATIENCE, ClusterTest, until

# The age keys whose bytes are all 1 and all 2.
IDENTITY = "AGE-SECRET-KEY-1QYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZ9K4CN"
RECIPIENT = "age15nsf9y4k28p83wth93tf7hafhvfajp45d2mge80ems45gz0c5gys3me64l"
OTHER_IDENTITY = "AGE-SECRET-KEY-1QGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQ0N3JDM"
OTHER_RECIPIENT = "age1e6xn45wvkce7c7msc9upffw8dmxs9959q5xng369hgzcwrjc04vszex59m"

MANAGERS = ["manager-1", "manager-2", "manager-3"]

# No test may use the caller's AWS account.
for variable in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[variable]


class BackupTest(ClusterTest):
    runners = 0

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        (cls.cluster.home / "backup.key").write_text(IDENTITY)
        (cls.cluster.home / "other.key").write_text(OTHER_IDENTITY)

    def run_quorate(self, line: str, **env: str) -> subprocess.CompletedProcess[str]:
        return self.cluster.attempt(*line.split(), env=env, timeout=4 * PATIENCE)

    def quorate(self, line: str, code: int = 0, **env: str) -> str:
        """Runs a command, which must exit with `code`. Returns its standard output after a success, or else its errors."""
        done = self.run_quorate(line, **env)
        self.assertEqual(done.returncode, code, f"quorate {line}: {done.stdout}{done.stderr}")
        return done.stderr if code else done.stdout

    def get(self, path: str) -> Any:
        return self.cluster.client.api("GET", path)

    def destination(self, kind: str) -> dict[str, Any]:
        return next((one for one in self.get("cluster/backups")["destinations"] if one["kind"] == kind), {})

    def saved_after(self, kind: str, revision: int) -> dict[str, Any]:
        """Waits for a backup of a later revision."""

        def newer() -> dict[str, Any] | None:
            saved = self.destination(kind).get("last_success")
            return saved if saved and saved["revision"] > revision else None

        return until(f"a backup to {kind} follows revision {revision}", newer)

    def back_up(self, kind: str = "directory") -> dict[str, Any]:
        self.quorate("backup now")
        return self.destination(kind)["last_success"]

    def inspect(self, place: object, key: str = "backup.key", **env: str) -> dict[str, Any]:
        return json.loads(self.quorate(f"cluster snapshot inspect {place} --identity {key} -o json", **env))

    def metric(self, name: str, kind: str) -> float:
        lines = self.cluster.fetch("/metrics").splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f'quorate_backup_{name}{{destination="{kind}"'))

    def assert_failure_is_shown(self, kind: str, text: str) -> None:
        self.assertIn(text, self.quorate("backup status"))
        until("cluster status shows the failure", lambda: text in self.quorate("cluster status"))
        failed = [check for check in self.get("cluster/health")["checks"] if not check["healthy"]]
        self.assertTrue(any(check["name"] == "backups" and text in check["detail"] for check in failed), failed)
        self.assertEqual(self.get("cluster/summary")["attention"]["problems"].get("backup_failing"), 1)
        until("the metrics count the failure", lambda: self.metric("failures", kind) > 0)

    def store_checkpoint(self, agent: str, size: int) -> bytes:
        """Gives a new, paused agent a checkpoint of random bytes."""
        data = os.urandom(size)
        (self.cluster.home / "checkpoint").write_bytes(data)
        self.cluster.deploy(agent, wait=False, checkpoint={}, constraints="nowhere")
        self.quorate(f"agent pause {agent} --wait")
        self.quorate(f"agent checkpoint put {agent} checkpoint")
        return data

    def destroy_managers(self) -> None:
        shutil.copy(self.cluster.directory / "manager-1/manager.toml", self.cluster.home)
        for name in MANAGERS:
            self.cluster.kill(name)
            shutil.rmtree(self.cluster.directory / name)

    def restore(self, source: object, options: str = "", code: int = 0, key: str = "backup.key", **env: str) -> str:
        """Restores the first manager, and starts it if that succeeds."""
        config = self.cluster.home / "manager.toml"
        said = self.quorate(f"cluster snapshot restore {source} --identity {key} --config {config} --yes {options}", code, **env)
        if code == 0:
            shutil.copy(config, self.cluster.directory / "manager-1")
            self.cluster.start("manager-1")
            until("the restored cluster has a new CA", lambda: not self.get("cluster/status")["ca"]["replacing"])
        return said

    def wait_for_process(self, agent: str, after: int) -> None:
        """Waits until an agent runs under a later epoch."""

        def runs() -> bool:
            found = self.get(f"agents/{agent}")
            return found["state"] == "running" and found["epoch"] > after

        until(f"{agent} runs again", runs)
