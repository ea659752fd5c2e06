"""A `quorate dev` cluster whose processes stay down until a test restarts them."""

import os
import secrets
import shutil
import signal
import ssl
import subprocess
import sys
import tarfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import cluster as dev

from quorate import NotFound

from .host import FIRST_PORT, PATIENCE, capture, docker, has_exited, until, without_waiting

# The ports after the third manager's are free for other listeners.
SPARE_PORTS = range(25, 30)


class Cluster(dev.Cluster):
    """Three managers and some runners. With `with_docker`, it adopts the containers that have `label`."""

    def __init__(self, runners: int = 3, with_docker: bool = False) -> None:
        self.image = f"quorate-test-{secrets.token_hex(3)}"
        self.label = f"cluster={self.image}"
        self.with_docker = with_docker
        self.runners = [f"runner-{number}" for number in range(1, runners + 1)]
        # The name of the container that waits for approval, once the cluster is populated.
        self.candidate = ""
        self._started: dict[str, subprocess.Popen[bytes]] = {}
        self._cleanups = ExitStack()
        adoption = ["--adopt", self.label] if with_docker else ["--no-adopt"]
        super().__init__("--runners", str(runners), "--no-restart", "--die-with", str(os.getpid()), *adoption)
        self.ca = self.directory / "ca.pem"
        self._spare_ports = (FIRST_PORT + offset for offset in SPARE_PORTS)
        try:
            self._prepare_engine()
            for runner in self.runners:
                self.wait_for_container(runner)
        except BaseException:
            self.close()
            raise

    def _prepare_engine(self) -> None:
        if not self.with_docker:
            return
        archive = self.home / "image.tar"
        with tarfile.open(archive, "w", dereference=True) as files:
            files.add(shutil.which("busybox"), "bin/sleep")
            files.add("/tmp", "tmp", recursive=False)
        docker("import", str(archive), self.image)
        self._cleanups.callback(self._remove_image)

    def _remove_image(self) -> None:
        if containers := docker("ps", "--all", "--quiet", "--filter", f"ancestor={self.image}").split():
            docker("rm", "--force", *containers)
        docker("rmi", "--force", self.image)

    def close(self) -> None:
        # Runners stop their agents first, while the managers still run.
        for name in sorted(self._started, key=lambda name: name.startswith("manager")):
            self._started[name].terminate()
            self._started[name].wait()
        super().close()
        self._cleanups.close()

    def url(self, path: str = "/", manager: int = 1) -> str:
        """The address of a view at one manager."""
        return f"{self.endpoints[manager - 1]}/ui{path}"

    def dev_log(self) -> str:
        """The standard error of `quorate dev`."""
        return (self.home / "dev.log").read_text()

    def env_with(self, token: str | None) -> dict[str, str]:
        """The environment in which the command line uses this token, or else the admin's."""
        if token is None:
            return self.env
        return self.env | {"QUORATE_ENDPOINT": ",".join(self.endpoints), "QUORATE_CA": str(self.ca), "QUORATE_TOKEN": token}

    def run(
        self, *args: object, token: str | None = None, env: dict[str, str] | None = None, timeout: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs the command line, which waits for a change only with `--wait`. It may fail. `env` adds to the environment."""
        return capture([self.program, *without_waiting(args)], self.home, self.env_with(token) | (env or {}), timeout)

    def attempt(self, *args: object, **options: Any) -> subprocess.CompletedProcess[str]:
        """Like `run`, with a `--timeout` that is long enough for a busy machine."""
        return self.run(f"--timeout={PATIENCE}s", *args, **options)

    def cli(self, *args: str, token: str | None = None) -> str:
        """Runs the command line, which must succeed, and returns its standard output."""
        done = self.attempt(*args, token=token)
        assert done.returncode == 0, f"quorate {' '.join(args)} exited with {done.returncode}: {done.stderr}"
        return done.stdout

    def fetch(self, path: str, token: str | None = None, manager: int = 1) -> str:
        """Returns the body of a path such as `/metrics` at one manager. An error status raises `HTTPError`."""
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=self.ca)))
        request = Request(self.endpoints[manager - 1] + path, headers={"Authorization": f"Bearer {token}"} if token else {})
        with opener.open(request, timeout=PATIENCE) as response:
            return response.read().decode()

    def create_token(self, name: str, role: str, expires: str | None = None) -> str:
        """Creates an API token. `expires` is a duration such as `5s`."""
        return self.cli("token", "create", name, "--role", role, *(["--expires", expires] if expires else [])).strip()

    def token(self, role: str) -> str:
        """The token that is named after a role. It is kept in the cluster's directory."""
        file = self.directory / f"{role}.token"
        if not file.exists():
            file.write_text(self.create_token(role, role))
        return file.read_text().strip()

    def deploy(self, name: str, *flags: str, wait: bool = True, allow_dangers: tuple[str, ...] = (), **spec: Any) -> str:
        """Deploys or updates `quorate example-agent FLAGS`, unless the spec has another command, and returns its name."""
        defaults = {"command": "quorate", "args": ["example-agent", *flags], "update": {"settle_seconds": 0, "max_parallel": 3}}
        # A slow machine must not expire the lease of an exclusive agent.
        defaults["on_disconnect"] = "at_least_once"
        # Such replicas would otherwise move by themselves, for example after a test has moved another one.
        defaults["rebalance"] = False
        if self.with_docker:
            # The pool's image has none of these programs.
            defaults["constraints"] = "!pool"
        self.client.deploy({"name": name, **defaults, **spec}, wait=PATIENCE if wait else 0, allow=allow_dangers)
        return name

    def wait_for_container(self, name: str, state: str = "ready") -> None:
        def has_state() -> bool:
            with suppress(NotFound):
                return self.client.api("GET", f"containers/{name}")["state"] == state
            return False

        until(f"container {name} is {state}", has_state)

    def leader(self) -> int:
        """The number of the manager that leads."""
        return until("there is a leader", lambda: self.client.api("GET", "cluster/status")["leader"])

    def signal(self, child: str, number: signal.Signals) -> None:
        if process := self._started.get(child):
            process.send_signal(number)
        else:
            super().signal(child, number)

    def kill(self, name: str) -> None:
        """Kills a process such as `manager-1` or `runner-2`, and waits until it has exited."""
        if process := self._started.pop(name, None):
            process.kill()
            process.wait()
            return
        pid_file = self.directory / f"{name}.pid"
        pid = int(pid_file.read_text())
        os.kill(pid, signal.SIGKILL)
        until(f"{name} has exited", lambda: has_exited(pid) and not pid_file.exists())

    def start(self, name: str) -> None:
        """Restarts a manager or runner, unless it is running. It does not wait until the process serves."""
        if name not in self._started and not (self.directory / f"{name}.pid").exists():
            kind = name.partition("-")[0]
            self._spawn(name, kind, self.directory / name / f"{kind}.toml")

    def spare_port(self) -> int:
        """A port in the cluster's block that nothing uses."""
        return next(self._spare_ports)

    def start_unjoined_runner(self, name: str) -> int:
        """Starts a runner without a token, which a scan of 127.0.0.1/32 finds as a candidate. Returns its port."""
        port = self.spare_port()
        fingerprint = (self.directory / "bundle/join.token").read_text().strip()[-64:]
        config = self.directory / f"{name}.toml"
        config.write_text(
            f'name = "{name}"\ndata_dir = "{self.directory / name}"\nmanagers = []\n'
            f'[probe]\nlisten = "127.0.0.1:{port}"\nca = "{fingerprint}"\n[agents]\nfirewall = false\n'
        )
        self._spawn(name, "runner", config)
        until(f"{name} listens", lambda: f"0100007F:{port:04X} 00000000:0000 0A" in Path("/proc/net/tcp").read_text())
        return port

    def _spawn(self, name: str, kind: str, config: Path) -> None:
        line = [str(self.program), kind, "--config", str(config), "--die-with", str(os.getpid())]
        with open(self.directory / f"{name}.log", "ab") as log:
            self._started[name] = subprocess.Popen(line, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def deploy_script(self, name: str, script: Path, *args: str, **spec: Any) -> str:
        """Deploys a Python script that can import the `quorate` package."""
        env = {"PYTHONPATH": str(dev.PACKAGE / "src"), "PYTHONDONTWRITEBYTECODE": "1"}
        return self.deploy(name, **{"command": sys.executable, "args": ["-u", str(script), *args], "env": env, **spec})
