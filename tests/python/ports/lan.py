"""Managers and machines on a private network.

The test's own process moves to a new network namespace, where it runs the managers and acts as another host. Each machine has
its own network, processes and mounts, so no firewall rule and no user reaches the real host.
"""

import ctypes
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from harness import PATIENCE, PROGRAM, capture, clean_env, has_exited, until

AGENTS = Path(__file__).resolve().parent / "agents"
# Agents run as other users, who may be unable to read the interpreter of the tests.
PYTHON = shutil.which("python3", path="/usr/bin:/usr/local/bin")

CLONE_NEWNET = 0x40000000
API, PEERS, SESSIONS, GATEWAY = 7400, 7401, 7402, 7404

# The shell is the machine's first process, and collects orphans.
BOOT = """
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /dev/shm && mount --bind "$0" /var/lib && mkdir /run/etc /run/work &&
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work overlay /etc && echo ready || exit
sleep infinity & wait
"""
# A killed runner would leave its control groups on the host.
WITHOUT_CGROUPS = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs -o ro tmpfs /sys/fs/cgroup && exec "$@"', "sh"]


def address(number: int) -> str:
    """Numbers 1 to 3 are the managers', and belong to the test's own namespace."""
    return f"192.0.2.{number}"


def must(*line: object) -> str:
    done = capture(line, timeout=PATIENCE)
    assert done.returncode == 0, f"{line} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def child_of(process: subprocess.Popen[bytes]) -> int:
    return int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())


def end(process: subprocess.Popen[Any]) -> None:
    process.kill()
    process.communicate()


class Machine:
    """A machine with a root runner that has the default settings."""

    def __init__(self, lan: "Lan", name: str, number: int) -> None:
        self.lan, self.name = lan, name
        self.ipv4, self.ipv6 = address(number), f"2001:db8::{number}"
        self.disk = lan.home / name
        self.disk.mkdir()
        self.disk.chmod(0o755)
        self._token = lan.home / f"{name}.token"
        self._token.write_text(lan.cli("cluster", "join-token", "create", "--engine"))
        self._processes: list[subprocess.Popen[bytes]] = []
        line = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--ipc", "--pid", "--mount-proc", "--kill-child"]
        self._unshare = subprocess.Popen([*line, "sh", "-c", BOOT, self.disk], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        said = self._unshare.stdout.readline()
        assert said == b"ready\n", f"cannot create a machine: {said}"
        self._first = child_of(self._unshare)
        self.enter = ["nsenter", f"--target={self._first}", "--net", "--ipc", "--pid", "--mount"]
        must(*f"ip link add to-{number} master lan up type veth peer name eth0 netns {self._first}".split())
        self.sh(
            f"ip link set lo up; ip link set eth0 up; ip addr add {self.ipv4}/24 dev eth0; "
            f"ip addr add {self.ipv6}/64 dev eth0 nodad; ip route add default via {address(1)}"
        )

    def sh(self, script: str) -> str:
        return must(*self.enter, "sh", "-ec", script)

    def spawn(self, log: str, *line: object) -> subprocess.Popen[bytes]:
        """Starts a program as root. It ends with the machine."""
        self._processes.append(self.lan.spawn(f"{self.name}-{log}", *self.enter, *line))
        return self._processes[-1]

    def start_runner(self, *settings: str) -> None:
        managers = ",".join(f"{address(number)}:{SESSIONS}" for number in self.lan.numbers)
        line = [PROGRAM, "runner", "--name", self.name, "--machine", self.name, "--managers", managers]
        line += ["--join-token-file", self._token, f"--set=labels.{self.name}=yes"]
        self._runner = self.spawn("runner", *WITHOUT_CGROUPS, *line, *(f"--set={one}" for one in settings))

    def kill_runner(self) -> None:
        """Its agents keep running."""
        os.kill(child_of(self._runner), signal.SIGKILL)
        self._runner.wait()

    def power_off(self) -> None:
        if self._unshare.poll() is None:
            os.kill(self._first, signal.SIGKILL)
            for process in self._processes:
                process.wait()
            self._unshare.communicate()
            until(f"{self.name} is off", lambda: has_exited(self._first))


class Lan:
    """The network, its managers, and the command line of their admin."""

    def __init__(self, managers: int) -> None:
        assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0, "cannot create a network namespace; these tests need root"
        self.numbers = range(1, managers + 1)
        self.home = Path(tempfile.mkdtemp(prefix="quorate-ports-"))
        self.home.chmod(0o755)
        self.env = clean_env(self.home) | {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        self.machines: dict[str, Machine] = {}
        self._managers: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        # Without a fixed address, a bridge takes that of a port, and changes it when machines come and go.
        script = "ip link set lo up; ip link add lan address 02:00:00:00:00:01 up type bridge"
        script += "; ip addr add 2001:db8::1/64 dev lan nodad"
        must("sh", "-ec", script + "".join(f"; ip addr add {address(number)}/24 dev lan" for number in (1, 2, 3)))
        assert capture([PROGRAM, "cluster", "init", "--out", "bundle"], self.home, self.env).returncode == 0
        self.start_managers()
        until("the cluster is healthy", lambda: self.attempt("cluster", "health").returncode == 0)
        self.caller = self.cli("token", "create", "caller", "--agent", "*")

    def close(self) -> None:
        for machine in self.machines.values():
            machine.power_off()
        self.kill_managers()
        shutil.rmtree(self.home)

    def spawn(self, log: str, *line: object) -> subprocess.Popen[bytes]:
        with open(self.home / f"{log}.log", "ab") as file:
            return subprocess.Popen(list(map(str, line)), env=self.env, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def start_managers(self) -> None:
        for number in self.numbers:
            sections = {"api": API, "peers": PEERS, "sessions": SESSIONS, "gateway": GATEWAY}
            config = "".join(f'[{name}]\nlisten = "{address(number)}:{port}"\n' for name, port in sections.items())
            config += f'plain = true\n[bootstrap]\ndir = "{self.home}/bundle"\nid = {number}\n'
            for peer in self.numbers:
                config += f"[[bootstrap.peers]]\nid = {peer}\n"
                config += "".join(f'{key} = "{address(peer)}:{API + at}"\n' for at, key in enumerate(("api", "peer", "session")))
            name = f"manager-{number}"
            file = self.home / f"{name}.toml"
            file.write_text(config)
            options = ["--config", file, "--name", name, "--data-dir", self.home / name, "--die-with", os.getpid()]
            self._managers.append(self.spawn(name, PROGRAM, "manager", *options))

    def kill_managers(self) -> None:
        while self._managers:
            end(self._managers.pop())

    def add_machine(self, name: str) -> Machine:
        """Its runner is not started yet. An agent chooses it with `--constraints NAME`."""
        self.machines[name] = Machine(self, name, 10 + len(self.machines))
        return self.machines[name]

    def command(self, *args: object, token: str | None = None) -> list[str]:
        endpoints = ",".join(f"{address(number)}:{API}" for number in self.numbers)
        credential = f"--token={token}" if token else f"--token-file={self.home}/bundle/admin.token"
        options = [f"--timeout={PATIENCE}s", f"--endpoint={endpoints}", f"--ca={self.home}/bundle/ca.pem", credential]
        return [PROGRAM, *options, *map(str, args)]

    def attempt(self, *args: object, token: str | None = None) -> subprocess.CompletedProcess[str]:
        return capture(self.command(*args, token=token), self.home, self.env, timeout=2 * PATIENCE)

    def cli(self, *args: object, token: str | None = None) -> str:
        done = self.attempt(*args, token=token)
        assert done.returncode == 0, f"quorate {args} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def get(self, *args: object) -> Any:
        return json.loads(self.cli(*args, "-o", "json"))

    def deploy(self, name: str, *words: object, wait: bool = True, token: str | None = None) -> None:
        options = ["--name", name, "--set", "update.settle_seconds=0", f"--wait={PATIENCE}s" if wait else "--no-wait"]
        self.cli("agent", "deploy", *options, *words, token=token)

    def replica(self, agent: str) -> dict[str, Any]:
        return self.get("agent", "get", agent)["replicas"][0]

    def saves(self, agent: str) -> list[int]:
        """The versions of its saves."""
        return [one["version"] for one in self.get("agent", "checkpoint", "ls", agent)["items"]]

    def container_of(self, agent: str) -> str:
        return self.replica(agent)["container_name"]

    def logs(self, agent: str, *flags: str) -> str:
        done = self.attempt("agent", "logs", agent, *flags)
        return done.stdout + done.stderr

    def wait_for(self, *agents: str) -> None:
        for agent in agents:
            until(f"{agent} runs", lambda agent=agent: self.replica(agent)["state"] == "running")

    def call(self, path: str, method: str = "GET") -> str | None:
        """The body that the first manager's gateway returns, unless the call fails."""
        connection = HTTPConnection(address(1), GATEWAY, timeout=PATIENCE)
        try:
            connection.request(method, path, headers={"Authorization": f"Bearer {self.caller}"})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        except (OSError, HTTPException):
            return None
        finally:
            connection.close()

    def show(self) -> None:
        """Prints what helps after a failure."""
        for log in sorted(self.home.glob("*.log")):
            print(f"--- {log.name}", log.read_text(errors="replace")[-2500:], sep="\n", file=sys.stderr)
        if self._managers:
            print(self.attempt("agent", "ls").stdout, self.attempt("container", "ls").stdout, file=sys.stderr)
            for agent in self.attempt("agent", "ls", "-q").stdout.split():
                print(f"--- {agent}", self.logs(agent, "--tail=15"), sep="\n", file=sys.stderr)


class LanTest(unittest.TestCase):
    """The tests of one class share the managers, and the machines with the names in `runners`."""

    managers = 1
    runners: tuple[str, ...] = ()

    lan: Lan
    maxDiff = None

    @classmethod
    def setUpClass(cls) -> None:
        cls.lan = Lan(cls.managers)
        cls.addClassCleanup(cls.lan.close)
        try:
            cls.lan.start()
            for name in cls.runners:
                cls.lan.add_machine(name).start_runner()
            for name in cls.runners:
                until(f"{name} has joined", lambda name=name: name in cls.lan.cli("container", "ls", "-q").split())
            cls.prepare()
        except BaseException:
            cls.lan.show()
            raise

    @classmethod
    def prepare(cls) -> None:
        """Deploys what the tests of the class share."""

    def run(self, result: Any = None) -> Any:
        before = len(result.failures + result.errors)
        super().run(result)
        if len(result.failures + result.errors) > before:
            self.lan.show()
        return result

    def assert_refused(self, done: subprocess.CompletedProcess[str], why: str) -> None:
        self.assertNotEqual(done.returncode, 0, done.stdout)
        self.assertIn(why, done.stderr)
