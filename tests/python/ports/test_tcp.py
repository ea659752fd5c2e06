"""Raw TCP from other hosts: on the gateway's ports, and through `agent port-forward` with a caller token."""

import os
import socket
import subprocess
from contextlib import suppress
from urllib.parse import urlsplit

from harness import PATIENCE, capture, until

from .lan import LanTest, address, end, must
from .probes import server
from .servers import PASSWORD, deploy_echo, deploy_postgres

GIT_SERVER = """
mkdir -p ~/.ssh
chmod go-w ~ ~/.ssh
echo "$0" >~/.ssh/authorized_keys
git init --quiet --bare --initial-branch=main ~/project.git
[ -e ~/host_key ] || dropbearkey -t ed25519 -f ~/host_key
exec dropbear -F -E -s -r ~/host_key -P ~/pid -p 2222
"""


def ask(connection: socket.socket) -> list[str]:
    """The words of the echo server's reply, or none if the connection has ended."""
    try:
        connection.sendall(b"\n")
        return connection.recv(100).decode().split()
    except ConnectionError:
        return []


class TcpTest(LanTest):
    def port_of(self, agent: str) -> int:
        url = urlsplit(self.lan.cli("gateway", "url", agent))
        self.assertEqual((url.scheme, url.hostname), ("tcp", address(1)))
        for number in self.lan.numbers:
            until("the gateway listens", lambda number=number: must("ss", "-Hltn", "src", f"{address(number)}:{url.port}"))
        return url.port

    def connect(self, port: int, host: str = address(1), source: str = "") -> socket.socket:
        connection = socket.socket()
        self.addCleanup(connection.close)
        connection.settimeout(PATIENCE)
        connection.bind((source, 0))
        # The reset may arrive before the call returns.
        with suppress(ConnectionResetError):
            connection.connect((host, port))
        return connection


class Programs(TcpTest):
    managers = 3
    runners = ("first", "second")

    def test_psql_finds_its_database_on_the_same_port_after_a_restart_and_a_move(self) -> None:
        def psql(statement: str, manager: int = 1, password: str = PASSWORD) -> subprocess.CompletedProcess[str]:
            url = f"postgres://shop:{password}@{address(manager)}:{port}/postgres"
            return capture(["psql", "-XAtqw", url, "-c", statement], env=self.lan.env, timeout=PATIENCE)

        def assert_served() -> None:
            self.assertEqual(self.port_of("db"), port)
            for manager in self.lan.numbers:
                done = psql("TABLE notes", manager)
                self.assertEqual(done.stdout, "kept\n", done.stderr)

        self.lan.cli("gateway", "allow-tcp", "db")
        deploy_postgres(self.lan, "db", "--expose=tcp")
        port = self.port_of("db")
        self.assertIn(port, range(7500, 7600))
        self.assertEqual(psql("CREATE TABLE notes AS SELECT 'kept'").stderr, "")
        self.assert_refused(psql("TABLE notes", password=""), "no password supplied")
        assert_served()
        self.lan.cli("agent", "restart", "db")
        assert_served()
        before = self.lan.replica("db")["container"]
        self.lan.cli("agent", "migrate", "db")
        self.assertNotEqual(self.lan.replica("db")["container"], before)
        assert_served()

    def test_git_pushes_and_clones_over_ssh(self) -> None:
        home = self.lan.home
        must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / "key")
        self.lan.cli("gateway", "allow-tcp", "git")
        flags = ["--expose=tcp", "--set=ports=[2222]"]
        self.lan.deploy("git", *flags, "--", "sh", "-ec", GIT_SERVER, (home / "key.pub").read_text().strip())
        user = self.lan.cli("agent", "exec", "git", "--", "whoami")
        url = f"ssh://{user}@{address(1)}:{self.port_of('git')}/~/project.git"
        ssh = f"ssh -F /dev/null -i {home}/key -o BatchMode=yes -o IdentitiesOnly=yes -o IdentityAgent=none"
        ssh += f" -o UserKnownHostsFile={home}/hosts -o StrictHostKeyChecking=accept-new"
        git = [
            "env",
            f"HOME={home}",
            f"GIT_SSH_COMMAND={ssh}",
            "git",
            "-c",
            "user.name=Test",
            "-c",
            "user.email=test@example.org",
        ]

        content = os.urandom(4 << 20)
        must(*git, "init", "--initial-branch=main", home / "original")
        (home / "original/data").write_bytes(content)
        for words in (["add", "data"], ["commit", "--message=first"], ["push", url, "main"]):
            must(*git, "-C", home / "original", *words)
        must(*git, "clone", url, home / "copy")
        self.assertTrue((home / "copy/data").read_bytes() == content)


class Permissions(TcpTest):
    runners = ("box",)

    def reply_of(self, agent: str) -> list[str]:
        return [agent, self.lan.machines["box"].ipv4]

    def expose(self, agent: str, port: int) -> int:
        self.lan.cli("gateway", "allow-tcp", agent)
        deploy_echo(self.lan, agent, port, "--expose=tcp")
        return self.port_of(agent)

    def assert_reset(self, connection: socket.socket) -> None:
        with self.assertRaises(ConnectionResetError):
            connection.recv(1)

    def test_an_admin_must_allow_it(self) -> None:
        operator = self.lan.cli("token", "create", "operator", "--role=operator")
        words = ["agent", "deploy", "--name=eager", "--expose=tcp", "--", "sleep", "infinity"]
        for token in (operator, None):
            self.assert_refused(self.lan.attempt(*words, token=token), "quorate gateway allow-tcp eager")
        self.assert_refused(self.lan.attempt("gateway", "allow-tcp", "eager", token=operator), "forbidden")
        self.assertNotIn("eager", self.lan.cli("agent", "ls"))

    def test_a_withdrawn_permission_resets_connections(self) -> None:
        port = self.expose("guarded", 7001)
        inside, outside = (self.connect(port, source=address(number)) for number in (2, 3))
        self.assertEqual([ask(inside), ask(outside)], [self.reply_of("guarded")] * 2)

        self.lan.cli("gateway", "allow-tcp", "guarded", f"--from={address(2)}/32")
        self.assert_reset(outside)
        self.assertEqual(ask(self.connect(port, source=address(3))), [])
        self.assertEqual(ask(self.connect(port, source=address(2))), self.reply_of("guarded"))
        self.assertEqual(ask(inside), self.reply_of("guarded"))

        self.lan.cli("gateway", "disallow-tcp", "guarded")
        self.assert_reset(inside)
        self.assertEqual(ask(self.connect(port, source=address(2))), [])
        self.lan.cli("gateway", "allow-tcp", "guarded")
        self.assertEqual(ask(self.connect(port)), self.reply_of("guarded"))

    def test_a_new_range_moves_the_port(self) -> None:
        old = self.expose("moved", 7002)
        self.lan.cli("gateway", "tcp-ports", "9100-9109")
        new = self.port_of("moved")
        self.assertIn(new, range(9100, 9110))
        self.assertEqual(ask(self.connect(new)), self.reply_of("moved"))
        until("the old port is closed", lambda: not must("ss", "-Hltn", "src", f"{address(1)}:{old}"))

    def test_a_caller_token_forwards_only_to_agents_that_are_meant_for_it(self) -> None:
        self.expose("raw", 7003)
        deploy_echo(self.lan, "private", 7004)
        self.lan.deploy("site", "--expose=http", "--set=ports=[7005]", "--", *server("site", 7005))
        named = self.lan.cli("token", "create", "named", "--agent=private", "--agent=site")
        raw = self.lan.cli("token", "create", "raw", "--agent=raw")
        everything = self.lan.caller

        self.assertEqual(ask(self.forward("raw", 7003, raw)), self.reply_of("raw"))
        connection = self.forward("private", 7004, named)
        self.assertEqual(ask(connection), self.reply_of("private"))
        for agent, port, token in (
            ("private", 7004, everything),
            ("site", 7005, everything),
            ("site", 7005, named),
            ("raw", 7003, named),
            ("raw", 7003, everything),
        ):
            refused = self.lan.attempt("agent", "port-forward", agent, f":{port}", token=token)
            self.assert_refused(refused, "a caller token may connect only to")
        self.assert_refused(self.lan.attempt("agent", "port-forward", "private", ":7005", token=named), "does not have this port")

        self.lan.cli("token", "revoke", "named", "--yes")
        with suppress(ConnectionResetError):
            self.assertEqual(connection.recv(1), b"")

    def forward(self, agent: str, port: int, token: str) -> socket.socket:
        process = self.lan.spawn("forward", *self.lan.command("agent", "port-forward", agent, f"{port}", token=token))
        self.addCleanup(end, process)
        until("the command listens", lambda: must("ss", "-Hltn", "src", f"127.0.0.1:{port}") or process.poll() is not None)
        return self.connect(port, "127.0.0.1")
