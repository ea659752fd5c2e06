"""Three managers and any number of workers as processes. All workers offer this machine's Docker Engine."""

import json
import os
import secrets
import shutil
import subprocess
import tempfile
import unittest
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from harness import FIRST_PORT, PATIENCE, PROGRAM, capture, clean_env, docker, until, without_waiting

SOCKET = "/var/run/docker.sock"
MANAGERS = (1, 2, 3)


def port(manager: int, offset: int) -> int:
    """The API's port at offset 0, followed by those for peers and sessions. The gateway's is at offset 4."""
    return FIRST_PORT + 10 * (manager - 1) + offset


def page(number: int, path: str, token: str) -> str | None:
    """The body that a manager's gateway returns, unless the call fails."""
    connection = HTTPConnection("127.0.0.1", port(number, 4), timeout=PATIENCE)
    try:
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else None
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


class CommandLineTest(unittest.TestCase):
    """A test with a directory, and a command line that uses the credentials in its `bundle`."""

    def setUp(self) -> None:
        self.home = Path(self.enter(tempfile.TemporaryDirectory(prefix="quorate-workers-")))
        self.label = f"test={secrets.token_hex(8)}"
        self.env = clean_env(self.home)

    def enter(self, manager: Any) -> Any:
        self.addCleanup(manager.__exit__, None, None, None)
        return manager.__enter__()

    def attempt(self, *args: str) -> subprocess.CompletedProcess[str]:
        env = self.env | {
            "QUORATE_ENDPOINT": ",".join(f"127.0.0.1:{port(number, 0)}" for number in MANAGERS),
            "QUORATE_CA": str(self.home / "bundle/ca.pem"),
            "QUORATE_TOKEN_FILE": str(self.home / "bundle/admin.token"),
        }
        return capture([PROGRAM, f"--timeout={PATIENCE}s", *without_waiting(args)], self.home, env, timeout=3 * PATIENCE)

    def cli(self, *args: str) -> str:
        done = self.attempt(*args)
        self.assertEqual(done.returncode, 0, f"quorate {' '.join(args)}: {done.stderr}")
        return done.stdout.strip()

    def get(self, *args: str) -> Any:
        return json.loads(self.cli(*args, "-o", "json"))

    def listed(self, kind: str) -> dict[str, Any]:
        return {item["name"]: item for item in self.get(kind, "ls")["items"]}

    def wait_for(self, kind: str, name: str, state: str, reason: str = "") -> Any:
        def found() -> Any:
            item = self.listed(kind).get(name)
            return item if item and item["state"] == state and reason in item["reason"] else None

        return until(f"{kind} {name} is {state} {reason}", found)


class WorkerTest(CommandLineTest):
    """Starts the managers. They have no engine, and adoption is disabled."""

    def setUp(self) -> None:
        super().setUp()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.addCleanup(self.stop_all)
        subprocess.run(
            [PROGRAM, "cluster", "init", "--out", "bundle"], cwd=self.home, env=self.env, check=True, capture_output=True
        )
        for number in MANAGERS:
            self.start_manager(number)
        until("the cluster is healthy", lambda: self.attempt("cluster", "health").returncode == 0)

    def stop_all(self) -> None:
        for name in list(self.processes):
            self.kill(name)
        until("the containers are removed", self.remove_containers)
        for image in docker("images", "--quiet", "--filter", f"label={self.label}").split():
            with suppress(AssertionError):
                docker("rmi", "--force", image)

    def remove_containers(self) -> bool:
        """Returns whether none was left. Docker rejects the removal of a container that a pool is removing already."""
        if containers := docker("ps", "--all", "--quiet", "--filter", f"label={self.label}").split():
            with suppress(AssertionError):
                docker("rm", "--force", "--volumes", *containers)
        return not containers

    def spawn(self, name: str, *args: str) -> None:
        line = [PROGRAM, *args, "--name", name, "--data-dir", str(self.home / name), "--die-with", str(os.getpid())]
        with open(self.home / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(line, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def log(self, name: str) -> str:
        return (self.home / f"{name}.log").read_text()

    def start_manager(self, number: int) -> None:
        sections = {"api": 0, "peers": 1, "sessions": 2, "gateway": 4}
        config = "".join(f'[{name}]\nlisten = "127.0.0.1:{port(number, offset)}"\n' for name, offset in sections.items())
        config += f'plain = true\n[adoption]\nbinary = "{self.home}/runner-binary"\n'
        config += f'[bootstrap]\ndir = "{self.home}/bundle"\nid = {number}\n'
        for peer in MANAGERS:
            addresses = (f'{name} = "127.0.0.1:{port(peer, offset)}"\n' for offset, name in enumerate(("api", "peer", "session")))
            config += f"[[bootstrap.peers]]\nid = {peer}\n{''.join(addresses)}"
        file = self.home / f"manager-{number}.toml"
        file.write_text(config)
        self.spawn(f"manager-{number}", "manager", "--config", str(file))

    def start_worker(self, name: str, token: str | None = None, socket: str = SOCKET, manager: int = 1) -> None:
        """Starts a runner on a machine of its own name. Without a token, it must have joined before."""
        args = [
            "runner",
            "--managers",
            f"127.0.0.1:{port(manager, 2)}",
            "--machine",
            f"{name}-host",
            "--set",
            f"engine.socket={socket}",
        ]
        if token:
            file = self.home / f"{name}.token"
            file.write_text(token)
            args += ["--join-token-file", str(file)]
        self.spawn(name, *args, "--set", "agents.separation=privileges", "--set", "drain_on_stop=1h")

    def stop_worker(self, name: str) -> None:
        """Stops a runner in order. Its drain may take an hour, so this fails if it waits in vain."""
        self.processes[name].terminate()
        self.assertEqual(self.processes[name].wait(PATIENCE), 0)

    def join_worker(self, name: str, manager: int = 1) -> None:
        self.start_worker(name, self.cli("cluster", "join-token", "create", "--engine"), manager=manager)
        self.wait_for("engine", name, "connected")

    def allow_images(self) -> None:
        """Enables adoption, and sets a policy that names no engine."""
        (self.home / "runner-binary").symlink_to(PROGRAM)
        self.cli("cluster", "settings", "adoption.enabled=true", f"adoption.selector={self.label}", "adoption.grace=1s")
        self.cli("pool", "images", "--allow", "*", "--uploads", "as-image-user", "--network", "host", "--label", self.label)
        self.caller = self.cli("token", "create", "caller", "--agent", "*")

    def deploy_site(self, text: str, *flags: str, ballast: int = 0) -> None:
        """Deploys a Dockerfile project that serves `text`, with a layer of `ballast` random bytes."""
        project = self.home / "site"
        project.mkdir(exist_ok=True)
        shutil.copy("/bin/busybox", project)
        (project / "ballast").write_bytes(os.urandom(ballast))
        (project / "index.html").write_text(text)
        (project / "Dockerfile").write_text(
            f"FROM scratch\nLABEL {self.label}\nCOPY busybox /bin/\nCOPY ballast index.html /app/\nWORKDIR /app\n"
            'CMD ["/bin/busybox", "sh", "-c", "exec /bin/busybox httpd -f -p 127.0.0.1:$PORT"]\n'
        )
        self.cli("deploy", "site", "--expose", "http", *flags)

    def wait_for_page(self, text: str, manager: int = 1) -> None:
        until(f"the site serves `{text}`", lambda: page(manager, "/site/", self.caller) == text)

    def replicas(self) -> list[Any]:
        return list(self.get("agent", "get", "site")["replicas"])

    def machines(self) -> list[str | None]:
        """The machines of the site's running replicas."""
        replicas, containers = self.replicas(), self.listed("container")
        machines = {one["id"]: one["machine"] for one in containers.values()}
        return sorted((machines.get(one["container"]) for one in replicas if one["state"] == "running"), key=str)

    def docker_containers(self) -> list[str]:
        return docker("ps", "--all", "--format", "{{.Names}}", "--filter", f"label={self.label}").split()
