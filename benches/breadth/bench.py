"""A fresh cluster, the three ways to call it, and the clock."""

from __future__ import annotations

import os
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from quorate import Client

Step = Callable[[], object]
PATIENCE_SECONDS = 300


@dataclass(frozen=True)
class Bench:
    """Three managers and a runner with default settings. Commands run in `work`."""

    binary: Path
    work: Path
    port: int
    rounds: int
    client: Client

    @classmethod
    @contextmanager
    def start(cls, binary: Path, work: Path, port: int, rounds: int) -> Iterator[Bench]:
        command = [str(binary), "dev", "--runners", "1", "--no-adopt", "--port", str(port)]
        with subprocess.Popen(command, cwd=work, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as cluster:
            try:
                if not any(line.startswith("ready") for line in cluster.stdout or ()):
                    raise SystemExit(f"the cluster did not start: is port {port} free?")
                # An agent has a user of its own, which must reach its files.
                work.chmod(0o755)
                with Client(directory=work / "quorate-dev") as client:
                    yield cls(binary, work, port, rounds, client)
            finally:
                cluster.terminate()

    def shell(self, script: str) -> bytes:
        """Runs a script in which `quorate` is the measured binary, and returns its output."""
        environment = {**os.environ, "BINARY": str(self.binary), "XDG_CACHE_HOME": str(self.work / "cache")}
        command = ["bash", "-o", "pipefail", "-ec", f'quorate() {{ "$BINARY" "$@"; }}; {script}']
        done = subprocess.run(command, cwd=self.work, env=environment, capture_output=True, timeout=PATIENCE_SECONDS, check=False)
        if done.returncode:
            raise SystemExit(f"`{script}` exited with {done.returncode}: {done.stderr.decode(errors='replace')[-2000:]}")
        return done.stdout

    def script(self, script: str, prints: int | None = None) -> Step:
        """A step that runs a script, and checks the number that it `prints`."""

        def step() -> None:
            output = self.shell(script)
            if prints is not None:
                expect(script, int(output), prints)

        return step

    def curl(self, path: str) -> str:
        """The start of a command that calls the API."""
        token = (self.work / "quorate-dev/admin.token").read_text().strip()
        url = f"https://127.0.0.1:{self.port}/api/v1/{path}"
        return f"curl -fsS --noproxy '*' --cacert quorate-dev/ca.pem -H 'Authorization: Bearer {token}' '{url}'"

    def row(
        self,
        what: str,
        *,
        baseline: tuple[str, Step],
        cli: Step | None = None,
        api: Step | None = None,
        python: Step | None = None,
        before: Step = lambda: None,
    ) -> None:
        """Prints the median time of each side. They take turns, and `before` prepares each turn."""
        sides = [cli, api, python, baseline[1]]
        times: list[list[float]] = [[] for _ in sides]
        for _ in range(self.rounds):
            for side, taken in zip(sides, times, strict=True):
                if side:
                    before()
                    began = time.perf_counter()
                    side()
                    taken.append(time.perf_counter() - began)
        *ours, theirs = [f"{statistics.median(taken) * 1000:,.0f} ms" if taken else "" for taken in times]
        print(f"| {' | '.join([what, *ours, baseline[0], theirs])} |", flush=True)


def expect(what: str, found: int, wanted: int) -> None:
    """Ends the run if a side has not done all of its work."""
    if found != wanted:
        raise SystemExit(f"{what}: expected {wanted}, but got {found}")


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.01)
