"""The sources from which a public surface is read."""

import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from fixtures.generator.processes import ENVIRONMENT

# Each entry's name, and its type.
Entries = dict[str, str]


@dataclass(frozen=True)
class Release:
    """A binary, the source tree that it was built from, and a scratch directory."""

    binary: str
    source: Path
    scratch: Path
    # The entries that are already recorded. Those that this build does not list are tried one by one.
    recorded: Entries

    def run(self, *words: str, env: Mapping[str, str] | None = None) -> tuple[int, str]:
        """The exit code and all output of the binary."""
        done = subprocess.run(
            [self.binary, *words],
            env=ENVIRONMENT | dict(env or {}),
            cwd=self.scratch,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    def text(self, pattern: str) -> str:
        """The text of all source files that match a glob pattern."""
        return "\n".join(path.read_text() for path in sorted(self.source.glob(pattern)))
