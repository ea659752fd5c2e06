"""Machines for the tests of `quorate setup`: directories on this host, whose services run in the foreground."""

import json
import os
import shutil
import signal
import socketserver
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from harness import FIRST_PORT, PROGRAM, clean_env, has_exited, until


class Machine:
    """A prefix with a home directory of its own, and three ports."""

    def __init__(self, root, name, port):
        self.name, self.port, self.dir = name, port, root / name
        self.dir.mkdir()
        self.dir.chmod(0o755)
        # It shares the host's network, whose firewall tests must leave alone.
        self.env = clean_env(self.dir / "home") | {"QUORATE_AGENTS_FIREWALL": "false"}
        self.process = None
        self.wrapper = []
        self.docker = ["--no-docker"]

    def run(self, *args, code=0, stdin=""):
        """Returns the standard output of a command, or its error output if it is expected to fail."""
        done = subprocess.run(
            [*self.wrapper, PROGRAM, *args],
            env=self.env,
            cwd=self.dir,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == code, f"{args[0]} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stderr if code else done.stdout

    def json(self, *args):
        return json.loads(self.run(*args, "--timeout", "60s", "-o", "json"))

    def command(self, *args):
        """The arguments of `setup` or `join` on this machine. The last argument of `join` is its token."""
        options = self.options(args)
        if args[0] == "join":
            token = self.dir.parent / f"{self.name}.token"
            token.write_text(args[-1] + "\r\n")
            args = (*args[:-1], "--token-file", str(token))
        return [*args, "--foreground", "--prefix", str(self.dir), *self.docker, "--timeout", "60s", *options]

    def options(self, args):
        """The options that keep this machine apart from the others on this host."""
        line = ["--name", self.name]
        if args[0] == "setup":
            line += ["--set", "gateway.listen=127.0.0.1:0"]
        if args[0] == "setup" or "--manager" in args:
            line += ["--address", "127.0.0.1", "--port", str(self.port)]
        return line

    def spawn(self, *args):
        with open(self.dir / "log", "w") as log, open(self.dir / "out", "w") as out:
            line = [*self.wrapper, PROGRAM, *self.command(*args), "-o", "json"]
            self.process = subprocess.Popen(line, env=self.env, stdin=subprocess.DEVNULL, stdout=out, stderr=log)

    def log(self):
        return (self.dir / "log").read_text()

    def wait_for(self, text):
        until(f"{self.name} prints {text!r}", lambda: text in self.log() or self.process.poll() is not None)
        assert text in self.log(), self.log()

    def start(self, *args):
        """Runs `setup` or `join` until it has finished its work, and returns its result."""
        self.spawn(*args)
        self.wait_for("running in the foreground")
        return json.loads((self.dir / "out").read_text() or "null")

    def kill(self):
        """Kills the command, and waits until the services, which follow it, have exited."""
        if self.process:
            children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
            pids = children.read_text().split() if children.exists() else []
            self.process.kill()
            self.process.wait()
            for pid in pids:
                try:
                    os.kill(int(pid), signal.SIGKILL)
                except ProcessLookupError:
                    continue
            until("the services have exited", lambda: all(map(has_exited, pids)))
            self.process = None

    def files(self):
        return {path.relative_to(self.dir).as_posix() for path in self.dir.rglob("*") if path.is_file()}


class EmptyEngine(BaseHTTPRequestHandler):
    """Responds as a Docker Engine without containers, with the status of its server."""

    def do_GET(self):
        path = self.path.partition("?")[0].rpartition("/")[2]
        self.send_response(self.server.status)
        self.end_headers()
        if path == "events":
            self.server.stopped.wait()
        else:
            self.wfile.write({"version": b'{"ApiVersion":"1.41"}', "info": b'{"ID":"empty"}'}.get(path, b"[]"))

    def log_message(self, *args):
        pass


class MachinesTest(unittest.TestCase):
    def setUp(self):
        self.root = Path(tempfile.mkdtemp(prefix="quorate-setup-"))
        self.root.chmod(0o755)
        self.machines = []
        self.addCleanup(self.remove_machines)

    def machine(self, name):
        self.machines.append(Machine(self.root, name, FIRST_PORT + 3 * len(self.machines)))
        return self.machines[-1]

    def give_engine(self, machine, status):
        socket = str(machine.dir / "docker.sock")
        server = socketserver.ThreadingUnixStreamServer(socket, EmptyEngine)
        server.status, server.stopped, server.daemon_threads = status, threading.Event(), True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for cleanup in (server.server_close, server.shutdown, server.stopped.set):
            self.addCleanup(cleanup)
        machine.docker = ["--docker-socket", socket]

    def remove_machines(self):
        for machine in self.machines:
            machine.kill()
        subprocess.run(["chmod", "-R", "u+w", self.root], check=False)
        shutil.rmtree(self.root, ignore_errors=True)
