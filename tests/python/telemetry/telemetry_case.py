"""The base class of the tests of the export."""

import re
from pathlib import Path
from typing import Any

from harness import ClusterTest

from .collector import Collector


class TelemetryTest(ClusterTest):
    """The tests of a class share a cluster with one runner. Each has a collector of its own."""

    def setUp(self) -> None:
        self.collector = Collector()
        self.addCleanup(self.collector.stop)

    def configure(self, **settings: Any) -> None:
        """Stores keys of `telemetry` until the end of the test."""
        self.cluster.cli("cluster", "settings", *(f"telemetry.{key}={value}" for key, value in settings.items()))
        self.addCleanup(self.cluster.cli, "cluster", "settings", *(f"--unset=telemetry.{key}" for key in settings))

    def shell(self, name: str, script: str, **spec: Any) -> None:
        """Deploys a script in which `step NAME` waits for the test's `step(NAME)`. It stays alive after its last command."""
        step = f'step() {{ until [ -e "{self.cluster.home}/$1" ]; do sleep 0.05; done; }}'
        self.cluster.deploy(name, command="sh", args=["-c", f"{step}\n{script}\nstep never"], **spec)
        self.addCleanup(self.cluster.run, "agent", "rm", name, "--yes")

    def step(self, name: str) -> None:
        Path(self.cluster.home, name).touch()

    def metric(self, name: str, signal: str) -> int:
        """The sum of `quorate_export_NAME_total` over all managers."""
        pages = (self.cluster.fetch("/metrics", manager=manager) for manager in (1, 2, 3))
        return sum(int(re.findall(rf'quorate_export_{name}_total{{signal="{signal}"}} (\d+)', page)[0]) for page in pages)

    def log(self, *processes: str) -> str:
        return "".join((self.cluster.directory / f"{name}.log").read_text() for name in processes)
