"""A namespace, and the command line of an operator who has only its token."""

import os
import subprocess

from harness import TOOLS

from .api import Api


class Team:
    def __init__(self, admin: Api, name: str) -> None:
        self.name, self.cluster = name, admin.cluster
        admin.call("PUT", f"namespaces/{name}", {})
        self.api = admin.create_token(f"{name}-ci", "operator", name)

    def run(self, *args: object) -> subprocess.CompletedProcess[str]:
        """Runs a command with the caller's home directory, for the caches of uv."""
        env = {"HOME": os.environ["HOME"], "QUORATE_NAMESPACE": self.name}
        env["PATH"] = f"{TOOLS / 'uv/bin'}:{self.cluster.env['PATH']}"
        return self.cluster.attempt(*args, token=self.api.token, env=env)

    def ok(self, *args: object) -> str:
        """Runs a command that must succeed, and returns its standard output."""
        done = self.run(*args)
        assert done.returncode == 0, f"{self.name}: {args}: {done.stderr}"
        return done.stdout
