"""Three managers and two runners on loopback, each of which can run a different binary."""

import functools
import http.client
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from harness import PATIENCE, Failure, capture, environment, progress, require, until

MANAGERS = (1, 2, 3)
RUNNERS = ("runner-1", "runner-2")
CHANGES = ("apply", "deploy", "update", "scale", "rollback", "restart", "start", "stop", "pause", "resume", "rm")


class ApiError(Failure):
    """A request was rejected, or got no answer. In the second case `status` is None."""

    def __init__(self, message: str, status: int | None) -> None:
        super().__init__(message)
        self.status = status


@functools.cache
def without_firewall(binary: Path) -> list[str]:
    """The arguments with which a runner leaves the machine's firewall alone. A release without that setting does so anyway."""
    config = capture([binary, "runner", "--print-config"], env=environment())
    return ["--set=agents.firewall=false"] if "\nfirewall = " in config else []


class Process:
    """A manager or a runner. It keeps its arguments and its log when it is started again with another binary."""

    def __init__(self, directory: Path, name: str, args: Sequence[str | Path]) -> None:
        self.name = name
        self.data = directory / name
        self.log = directory / f"{name}.log"
        self.program = directory / "bin" / name
        self._args = [*args, "--name", name, "--data-dir", self.data]
        self._child: subprocess.Popen[bytes] | None = None

    def install(self, binary: Path) -> None:
        """Renames a binary over the previous one, as a package manager does."""
        staged = self.program.with_suffix(".staged")
        staged.unlink(missing_ok=True)
        os.link(binary, staged)
        staged.replace(self.program)

    def start(self, binary: Path) -> None:
        self.install(binary)
        with self.log.open("ab") as log:
            # A session of its own keeps Ctrl-C away from it, so that the cluster is always stopped in order.
            self._child = subprocess.Popen(
                [self.program, *self._args, *(without_firewall(binary) if self._args[0] == "runner" else [])],
                cwd=self.data.parent,
                env=environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def runs(self, binary: Path) -> bool:
        return self._child is not None and self._child.poll() is None and binary.samefile(f"/proc/{self._child.pid}/exe")

    def exit_code(self) -> int | None:
        """Returns the exit code if the process has exited without being stopped."""
        return self._child.poll() if self._child else None

    def send(self, number: signal.Signals) -> None:
        if self._child:
            self._child.send_signal(number)

    def stop(self) -> int | None:
        """Stops the process if it was started, and returns its exit code."""
        if self._child is None:
            return None
        self._child.terminate()
        try:
            self._child.wait(PATIENCE)
        except subprocess.TimeoutExpired:
            self._child.kill()
        code, self._child = self._child.wait(), None
        return code


class Cluster:
    """The processes and files of one cluster. `temporary_cluster` creates it and cleans up."""

    def __init__(self, directory: Path, first_port: int) -> None:
        self.directory = directory
        self.managers: dict[int, Process] = {}
        self.runners: dict[str, Process] = {}
        self._bundle = directory / "bundle"
        self._ports = {manager: first_port + 3 * (manager - 1) for manager in MANAGERS}
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._connections: dict[tuple[int, int], http.client.HTTPSConnection] = {}
        (directory / "bin").mkdir()

    def add_binary(self, name: str, binary: Path) -> Path:
        """Copies a binary into the cluster's directory, where a build cannot replace it and agents can read it."""
        return Path(shutil.copy(binary, self.directory / "bin" / name))

    def start(self, binary: Path, manager_settings: Sequence[str] = (), runner_settings: Sequence[str] = ()) -> None:
        """Starts everything with a binary from `add_binary`. The settings are arguments of `--set`."""
        self.cli(binary, "cluster", "init", "--out", self._bundle)
        self._tls.load_verify_locations(self._bundle / "ca.pem")
        for manager in MANAGERS:
            self._add_manager(manager, self._founding(manager), manager_settings).start(binary)
        self.wait_healthy()
        self.add_runners(RUNNERS, binary, runner_settings)

    def restore(self, binary: Path, fixture: Path, manager_settings: Sequence[str]) -> None:
        """Starts everything from the backup of a fixture, so that the cluster has the fixture's cluster version."""
        facts = json.loads((fixture / "cluster.json").read_text())
        self._bundle.mkdir()
        (self._bundle / "admin.token").write_text(facts["admin_token"])
        (self._bundle / "passphrase").write_text(facts["passphrase"])
        first, *others = MANAGERS
        restored = self._add_manager(first, [], manager_settings)
        options: list[str | Path] = ["--config", self._config_file(first), "--data-dir", restored.data, "--yes", "--force"]
        options += ["--passphrase-file", self._bundle / "passphrase"]
        capture([binary, "cluster", "snapshot", "restore", fixture / "backup.age", *options], env=environment())
        restored.start(binary)
        # The fixture has no separate copy of the CA's certificate.
        keyring_file = restored.data / "tls" / "keyring.json"
        until("the restored manager has its certificates", keyring_file.exists)
        keyring = json.loads(keyring_file.read_text())
        (self._bundle / "ca.pem").write_text("".join(keyring["cas"]))
        self._tls.load_verify_locations(self._bundle / "ca.pem")
        self.get("configs?limit=1", first)
        for role, file in (("manager", "manager.token"), ("runner", "join.token")):
            body = json.dumps({"role": role, "uses": 10}).encode()
            made = self.request(first, "POST", "cluster/join-tokens", body, {"Content-Type": "application/json"})
            (self._bundle / file).write_text(made["token"])
        joining = ["[bootstrap]", f'join = ["127.0.0.1:{self._ports[first] + 2}"]']
        joining += [f"join_token_file = {json.dumps(str(self._bundle / 'manager.token'))}"]
        for manager in others:
            self._add_manager(manager, joining, manager_settings).start(binary)
        self.wait_healthy()
        voters = [True] * len(MANAGERS)
        until("all managers vote", lambda: [one["voter"] for one in self.get("cluster/status")["managers"]] == voters)
        # Their timers and messages depend on the age of the fixture.
        for agent in self.items("agents"):
            self.request(first, "DELETE", f"agents/{agent['name']}")
        until("the fixture's agents are removed", lambda: not self.items("agents"))
        self.add_runners(RUNNERS, binary)

    def _config_file(self, manager: int) -> Path:
        return self.directory / f"manager-{manager}.toml"

    def _add_manager(self, manager: int, bootstrap: list[str], settings: Sequence[str]) -> Process:
        port = self._ports[manager]
        lines = [f'{key}.listen = "127.0.0.1:{port + offset}"' for offset, key in enumerate(("api", "peers", "sessions"))]
        self._config_file(manager).write_text("\n".join(lines + bootstrap) + "\n")
        args: list[str | Path] = ["manager", "--config", self._config_file(manager), *(f"--set={one}" for one in settings)]
        self.managers[manager] = Process(self.directory, f"manager-{manager}", args)
        return self.managers[manager]

    def add_runners(self, names: Sequence[str], binary: Path, settings: Sequence[str] = ()) -> None:
        sessions = ",".join(f"127.0.0.1:{port + 2}" for port in self._ports.values())
        for name in names:
            args = ["runner", "--managers", sessions, "--join-token-file", self._bundle / "join.token"]
            args += [f"--set={one}" for one in (f"labels.runner={name}", *settings)]
            self.runners[name] = Process(self.directory, name, args)
            self.runners[name].start(binary)
        until("the runners are ready", lambda: all(self.get(f"containers/{name}")["state"] == "ready" for name in names))

    def _founding(self, manager: int) -> list[str]:
        """Returns the lines of a manager's configuration that create a new cluster."""
        lines = ["[bootstrap]", f"dir = {json.dumps(str(self._bundle))}", f"id = {manager}"]
        for peer, port in self._ports.items():
            lines += ["[[bootstrap.peers]]", f"id = {peer}"]
            lines += [f'{key} = "127.0.0.1:{port + offset}"' for offset, key in enumerate(("api", "peer", "session"))]
        return lines

    def processes(self) -> list[Process]:
        """Returns the runners first, which is the order in which to stop them."""
        return [*self.runners.values(), *self.managers.values()]

    def client_environment(self) -> dict[str, str]:
        """Returns an environment in which the command line and the Python package use this cluster."""
        return environment() | {
            "HOME": str(self.directory),
            "QUORATE_ENDPOINT": ",".join(f"https://127.0.0.1:{port}" for port in self._ports.values()),
            "QUORATE_CA": str(self._bundle / "ca.pem"),
            "QUORATE_TOKEN_FILE": str(self._bundle / "admin.token"),
        }

    def cli(self, binary: Path, *args: str | Path) -> str:
        """Runs the command line of a binary, which must succeed, and returns its output."""
        verb = args[: 2 if args[0] == "agent" else 1]
        # Releases up to 0.4.0 wait for a change only with `--wait`, and have no `--no-wait` for it.
        if verb[-1] in CHANGES and verb != ("deploy",) and not any(str(arg).startswith("--wait") for arg in args):
            has_flag = "--no-wait" in capture([binary, *verb, "--help"], env=self.client_environment(), cwd=self.directory)
            args = (*verb, *(["--no-wait"] if has_flag else []), *args[len(verb) :])
        return capture([binary, *args], env=self.client_environment(), cwd=self.directory)

    def _connection(self, manager: int) -> http.client.HTTPSConnection:
        """Each thread keeps a connection to each manager. A closed one connects again at its next request."""
        key = (threading.get_ident(), manager)
        if key not in self._connections:
            self._connections[key] = http.client.HTTPSConnection("127.0.0.1", self._ports[manager], timeout=10, context=self._tls)
        return self._connections[key]

    def request(
        self, manager: int, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> Any:
        """Sends one request below `/api/v1/` to one manager, and returns the JSON of the answer."""
        token = (self._bundle / "admin.token").read_text().strip()
        connection = self._connection(manager)
        try:
            connection.request(method, f"/api/v1/{path}", body, {"Authorization": f"Bearer {token}", **(headers or {})})
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise ApiError(f"manager {manager} did not answer {method} {path}: {error}", None) from error
        if response.status >= 300:
            raise ApiError(f"manager {manager} answered {method} {path} with {response.status}: {text}", response.status)
        return json.loads(text)

    def get(self, path: str, manager: int | None = None) -> Any:
        """Reads from the given manager or from any, with retries."""
        return until(f"{path} can be read", lambda: self.request(manager or random.choice(MANAGERS), "GET", path))

    def items(self, path: str, manager: int | None = None) -> list[Any]:
        """Reads all pages of a list."""
        page = self.get(f"{path}?limit=1000", manager)
        items = list(page["items"])
        while page["continue"]:
            page = self.get(f"{path}?limit=1000&continue={page['continue']}", manager)
            items += page["items"]
        return items

    def version(self) -> int:
        """Returns the cluster version."""
        return int(self.get("cluster/status")["version"])

    def require_alive(self) -> None:
        for process in self.processes():
            code = process.exit_code()
            require(code is None, f"{process.name} exited with code {code}; see {process.log}")

    def wait_healthy(self) -> None:
        """Waits until every manager answers a linearizable read, which it does only once it has caught up."""

        def settled() -> bool:
            exited = any(process.exit_code() is not None for process in self.processes())
            return exited or all(self.request(manager, "GET", "configs?limit=1") for manager in MANAGERS)

        until("all managers serve", settled)
        self.require_alive()


@contextmanager
def reserved_ports(count: int) -> Iterator[int]:
    """Yields the first of some free ports. It reserves a block as `tests/support/ports.rs` does."""
    for block in random.sample(range(400), 400):
        first = 20_000 + 30 * block
        with socket.socket(type=socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind(("127.0.0.1", first))
                for port in range(first, first + count):
                    socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield first
            return
    raise Failure("all test ports from 20000 on are taken")


@contextmanager
def temporary_cluster() -> Iterator[Cluster]:
    """Yields a cluster that is not started yet, and stops it afterwards. After an error its logs and data are kept."""
    directory = Path(tempfile.mkdtemp(prefix="quorate-compat-"))
    # Under a runner that is root, agents have users of their own.
    directory.chmod(0o755)
    with reserved_ports(3 * len(MANAGERS)) as first_port:
        cluster, keep = Cluster(directory, first_port), False
        try:
            yield cluster
        except Exception:
            keep = True
            progress(f"the logs and data of the cluster are kept in {directory}")
            raise
        finally:
            # The stack runs every callback, also after a second Ctrl-C.
            with ExitStack() as cleanup:
                cleanup.callback(shutil.rmtree, directory / "bin" if keep else directory)
                for process in reversed(cluster.processes()):
                    cleanup.callback(process.stop)
