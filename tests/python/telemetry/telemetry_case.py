"""The base class of the tests of the export."""

import re
import ssl
import subprocess
import unittest
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from collector import Collector
from managers import PATIENCE, Cluster


class TelemetryTest(unittest.TestCase):
    """The tests of a class share a cluster with one runner. Each has a collector of its own."""

    maxDiff = None

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster(runners=1)
        cls.addClassCleanup(cls.cluster.close)

    def setUp(self) -> None:
        self.collector = Collector()
        self.addCleanup(self.collector.stop)

    def configure(self, **settings: Any) -> None:
        """Stores keys of `telemetry` until the end of the test."""
        self.cluster.cli("cluster", "settings", *(f"telemetry.{key}={value}" for key, value in settings.items()))
        self.addCleanup(self.cluster.cli, "cluster", "settings", *(f"--unset=telemetry.{key}" for key in settings))

    def try_cli(self, *args: str) -> subprocess.CompletedProcess[str]:
        line, cluster = [self.cluster.program, *args], self.cluster
        return subprocess.run(line, cwd=cluster.home, env=cluster.env, capture_output=True, text=True, check=False)

    def shell(self, name: str, script: str, **spec: Any) -> None:
        """Deploys a script in which `step NAME` waits for the test's `step(NAME)`. It stays alive after its last command."""
        step = f'step() {{ until [ -e "{self.cluster.home}/$1" ]; do sleep 0.05; done; }}'
        self.cluster.deploy(name, command="sh", args=["-c", f"{step}\n{script}\nstep never"], **spec)
        self.addCleanup(self.try_cli, "agent", "rm", name, "--yes")

    def step(self, name: str) -> None:
        Path(self.cluster.home, name).touch()

    def metric(self, name: str, signal: str) -> int:
        """The sum of `quorate_export_NAME_total` over all managers."""
        context, total = ssl.create_default_context(cafile=self.cluster.ca), 0
        for endpoint in self.cluster.endpoints:
            with urlopen(f"{endpoint}/metrics", context=context, timeout=PATIENCE) as response:
                total += int(re.findall(rf'quorate_export_{name}_total{{signal="{signal}"}} (\d+)', response.read().decode())[0])
        return total

    def log(self, *processes: str) -> str:
        return "".join((self.cluster.directory / f"{name}.log").read_text() for name in processes)
