"""The base class of the tests of saves. The tests of one class share the managers, and each has its own agent and machines."""

import itertools
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from harness import ClusterTest, until
from harness.machine import Machine

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
NUMBERS = itertools.count(1)


class SaveTest(ClusterTest):
    runners = 0
    machine: Machine
    separation = "users"
    has_watches = True

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        # Agents run as other users.
        cls.cluster.home.chmod(0o755)

    def setUp(self) -> None:
        self.agent = f"agent-{next(NUMBERS)}"
        self.start_machine()

    def start_machine(self) -> None:
        self.machine = Machine(self.cluster, f"machine-{next(NUMBERS)}", self.separation, self.has_watches, self.agent)
        self.addCleanup(self.machine.destroy)

    def deploy(self, command: object, *args: object, **spec: Any) -> None:
        """Deploys the test's agent, with the default settings of a state directory."""
        spec |= {"checkpoint": {"directory": True}, "constraints": f"agent={self.agent}"}
        self.cluster.deploy(self.agent, wait=False, command=str(command), args=list(map(str, args)), **spec)
        self.until("the agent runs", lambda: self.replica()["state"] == "running")

    def until(self, what: str, look: Callable[[], T | None]) -> T:
        """Waits for a condition, and shows the status and the logs if that fails."""
        try:
            return until(what, look)
        except AssertionError:
            print(self.replica(), self.machine.log.read_text()[-3000:], sep="\n", file=sys.stderr)
            if self.replica()["placement"]:
                print(*(line["text"] for line in self.cluster.client.logs(self.agent, tail=30)), sep="\n", file=sys.stderr)
            raise

    def replica(self) -> dict[str, Any]:
        return self.cluster.client.api("GET", f"agents/{self.agent}")["replicas"][0]

    def save_after(self, millis: float) -> dict[str, Any]:
        """Waits until the latest save is from after a Unix time, and returns it."""

        def latest() -> dict[str, Any] | None:
            saves = self.cluster.client.api("GET", f"agents/{self.agent}/checkpoints?digests=false")["items"]
            return saves[-1] if saves and saves[-1]["saved_at"] > millis else None

        return self.until("there is a new save", latest)

    def download(self) -> Path:
        """Unpacks the latest save, and returns its directory."""
        archive, directory = self.cluster.home / "save.tar", self.cluster.home / "save"
        self.cluster.cli("agent", "checkpoint", "get", self.agent, "--out", str(archive))
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        subprocess.run(["tar", "-xf", archive, "-C", directory], check=True)
        archive.unlink()
        return directory
