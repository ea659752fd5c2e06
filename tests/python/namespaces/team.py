"""A namespace, and the command line of an operator who has only its token."""

import os
import subprocess
from pathlib import Path

from api import Api
from managers import PATIENCE

ROOT = Path(__file__).resolve().parents[2]


class Team:
    def __init__(self, admin: Api, name: str) -> None:
        self.name, self.cluster = name, admin.cluster
        admin.call("PUT", f"namespaces/{name}", {})
        self.api = admin.create_token(f"{name}-ci", "operator", name)

    def run(self, *args: object) -> subprocess.CompletedProcess[str]:
        """Runs a command with the caller's home directory, for the caches of uv."""
        env = self.cluster.env_with(self.api.token) | {"HOME": os.environ["HOME"], "QUORATE_NAMESPACE": self.name}
        env["PATH"] = f"{ROOT / 'target/uv/bin'}:{env['PATH']}"
        line = [str(word) for word in (self.cluster.program, f"--timeout={PATIENCE}s", *args)]
        return subprocess.run(line, cwd=self.cluster.home, env=env, input="", capture_output=True, text=True, check=False)

    def ok(self, *args: object) -> str:
        """Runs a command that must succeed, and returns its standard output."""
        done = self.run(*args)
        assert done.returncode == 0, f"{self.name}: {args}: {done.stderr}"
        return done.stdout
