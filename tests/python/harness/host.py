"""The machine that runs the tests: its paths and ports, commands, and waiting for a condition."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from itertools import pairwise, takewhile
from pathlib import Path

import cluster as dev

ROOT = Path(__file__).resolve().parents[3]
# Where `make tools` installs.
TOOLS = ROOT / "target"
PROGRAM = os.environ["QUORATE_PROGRAM"]
# The first of the 30 ports that a test may use.
FIRST_PORT = int(os.environ.get("QUORATE_PORT", "7400"))

# How long anything may take on a busy machine, in seconds. It also applies to `until`.
PATIENCE = dev.PATIENCE = int(os.environ.get("QUORATE_PATIENCE", "120"))
until = dev.until


def clean_env(home: Path) -> dict[str, str]:
    """The caller's environment with another home directory, and without the variables that could name another cluster."""
    env = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "XDG_"))}
    return env | {"HOME": str(home)}


def capture(
    line: Iterable[object], cwd: Path | None = None, env: dict[str, str] | None = None, timeout: float | None = None
) -> subprocess.CompletedProcess[str]:
    """Runs a command without input, and returns its exit code and output."""
    words = [str(word) for word in line]
    return subprocess.run(
        words, cwd=cwd, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout, check=False
    )


def docker(*args: str) -> str:
    """Runs the `docker` command, which must succeed, and returns its output."""
    done = capture(["docker", *args])
    assert done.returncode == 0, f"docker {' '.join(args)}: {done.stderr}"
    return done.stdout.strip()


def has_docker() -> bool:
    """Whether there is a Docker Engine, and BusyBox to make an image from."""
    try:
        docker("version")
    except (AssertionError, FileNotFoundError):
        return False
    return shutil.which("busybox") is not None


def has_exited(pid: int | str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def without_waiting(args: Sequence[object]) -> list[object]:
    """Adds `--no-wait` to a command that changes an agent and does not say how to wait. Most tests observe what follows."""
    verbs = ("deploy", "update", "scale", "rollback", "restart", "start", "stop", "pause", "resume", "rm")
    own = list(takewhile(lambda word: word != "--", map(str, args)))
    if not any(word.startswith(("--wait", "--no-wait")) for word in own):
        for at, (before, word) in enumerate(pairwise(["", *own]), start=1):
            if word == "apply" or (before == "agent" and word in verbs):
                return [*args[:at], "--no-wait", *args[at:]]
    return list(args)
