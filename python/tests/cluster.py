"""A real cluster for the tests: `quorate dev`, of the program that `QUORATE_PROGRAM` names, from the port `QUORATE_PORT` on."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from quorate import Client

T = TypeVar("T")

PACKAGE = Path(__file__).resolve().parent.parent

# How long anything may take on a busy machine, in seconds.
PATIENCE = 60


def until(what: str, look: Callable[[], T | None]) -> T:
    """Waits until a look finds something."""
    deadline = time.monotonic() + PATIENCE
    while not (found := look()):
        assert time.monotonic() < deadline, f"in {PATIENCE} s it was not so: {what}"
        time.sleep(0.05)
    return found


class Cluster:
    """Three managers and their runners, which are started again when they die."""

    def __init__(self, *options: str) -> None:
        program = shutil.which(os.environ.get("QUORATE_PROGRAM", "quorate"))
        assert program, "put `quorate` on the PATH, or name it in QUORATE_PROGRAM"
        self.program = Path(program).absolute()
        self.home = Path(tempfile.mkdtemp(prefix="quorate-python-"))
        self.directory = self.home / "quorate-dev"
        # Nothing of the caller's may name another cluster.
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "XDG_"))}
        self.env |= {"HOME": str(self.home), "PATH": f"{self.program.parent}:{os.environ['PATH']}"}
        line = [str(self.program), "dev", "--port", os.environ.get("QUORATE_PORT", "7400"), *options]
        with open(self.home / "dev.log", "wb") as log:
            self._dev = subprocess.Popen(line, cwd=self.home, env=self.env, stdout=subprocess.PIPE, stderr=log)
        assert self._dev.stdout
        assert self._dev.stdout.readline().startswith(b"ready"), (self.home / "dev.log").read_text()
        self.endpoints = (self.directory / "endpoints").read_text().split()
        self.client = Client(directory=self.directory, patience=PATIENCE)

    def close(self) -> None:
        self.client.close()
        self._dev.terminate()
        self._dev.communicate()
        shutil.rmtree(self.home)

    def signal(self, child: str, number: signal.Signals) -> None:
        """Sends a signal to `manager-1`, `runner-2` or their like."""
        os.kill(int((self.directory / f"{child}.pid").read_text()), number)

    def show_agents(self) -> None:
        """Says what helps after a failure."""
        for agent in self.client.agents():
            print(f"--- {agent['name']} is {agent['state']}: {agent['reason']}", file=sys.stderr)
            print(*(line["text"] for line in self.client.logs(agent["name"], tail=30)), sep="\n", file=sys.stderr)
