"""Progress messages, failures, child commands, polling, and the interface of a cluster version's checks."""

import os
import shlex
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]

# Seconds after which a wait or a client command counts as stuck. It is generous because the machine may be busy.
PATIENCE = 120


class Failure(Exception):
    """A check failed, or could not be run. The message is shown without a traceback."""


class Features(ABC):
    """The features that one cluster version added."""

    def prepare(self) -> None:
        """Creates data that this version converts, if there is any. It is called only while the cluster has an earlier version."""

    @abstractmethod
    def use(self) -> None:
        """Uses each feature, and leaves no message waiting."""

    @abstractmethod
    def require_kept(self) -> None:
        """Checks that every manager has the results of `use`."""


def progress(message: str) -> None:
    print(f"  {message}", flush=True)


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def environment() -> dict[str, str]:
    """Returns the caller's environment without the settings that could select another cluster."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "XDG_"))}


def capture(command: Sequence[str | Path], *, env: Mapping[str, str] | None = None, cwd: Path = ROOT) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    shown = shlex.join(map(str, command))
    try:
        done = subprocess.run(
            command, env=env, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE, check=False
        )
    except subprocess.TimeoutExpired:
        raise Failure(f"`{shown}` did not finish within {PATIENCE} s") from None
    require(done.returncode == 0, f"`{shown}` exited with code {done.returncode}: {(done.stderr or done.stdout).strip()}")
    return done.stdout


def until(what: str, check: Callable[[], T | None]) -> T:
    """Polls until `check` returns a true value. A `Failure` counts as "not yet", and the last one is reported."""
    deadline, last = time.monotonic() + PATIENCE, ""
    while time.monotonic() < deadline:
        try:
            if found := check():
                return found
            last = ""
        except Failure as failure:
            last = f": {failure}"
        time.sleep(0.2)
    raise Failure(f"waited {PATIENCE} s in vain until {what}{last}")
