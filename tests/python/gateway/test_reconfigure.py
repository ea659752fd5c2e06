"""The gateway follows the cluster's settings without a restart."""

import json
import socket
import subprocess
from typing import Any

from harness import until

from .https_case import ADDRESSES, DOMAIN, HttpsTest


class Settings(HttpsTest):
    """All managers get the same address, so one of them has the port and the others report that they cannot bind it."""

    own_addresses = False

    def setUp(self):
        self.deploy_echo("web")
        self.addCleanup(self.turn_off)

    def gateway(self) -> Any:
        return self.cluster.client.api("GET", "gateway")

    def turn_off(self) -> None:
        self.cluster.cli("cluster", "settings", "--unset", "gateway.listen", "--unset", "gateway.max_connections")
        until("the gateway is off", lambda: self.gateway()["listeners"] == self.gateway()["problems"] == [])

    def listen(self, port: int) -> None:
        self.cluster.cli("cluster", "settings", f"gateway.listen={ADDRESSES[1]}:{port}")

    def test_calls_finish_while_the_listener_moves_and_stops(self):
        self.assertIsNone(self.serial(DOMAIN))
        self.listen(self.port)
        until("the manager's certificate has the domain", lambda: self.serial(f"web.{DOMAIN}"))
        lines = [self.curl_line(DOMAIN, "/web/?ticks=1", "--no-buffer", version) for version in ("--http1.1", "--http2")]
        streams = [subprocess.Popen(line, stdout=subprocess.PIPE) for line in lines]
        for stream in streams:
            self.addCleanup(stream.communicate)
            self.addCleanup(stream.kill)
            self.assertEqual(stream.stdout.readline(), b"tick\n")

        self.listen(self.spare_port)
        until("the new port serves", lambda: self.serial(DOMAIN, port=self.spare_port))
        self.assertEqual(json.loads(self.curl(DOMAIN, "/web/x", port=self.spare_port))["path"], "/x")
        self.turn_off()
        until("both ports are closed", lambda: not self.serial(DOMAIN) and not self.serial(DOMAIN, port=self.spare_port))
        for stream in streams:
            # More than were sent so far, so that they cannot all come from a buffer.
            backlog = stream.stdout.peek(1 << 16).count(b"\n")
            self.assertEqual({stream.stdout.readline() for _ in range(backlog + 60)}, {b"tick\n"})

    def test_other_settings_apply_to_open_connections(self):
        self.listen(self.port)
        until("the gateway listens", lambda: self.serial(DOMAIN))
        self.addCleanup(self.cluster.cli, "cluster", "settings", f"gateway.domain={DOMAIN}")
        with self.handshake(DOMAIN) as connection:
            connection.sendall(f"HEAD /_healthz HTTP/1.1\r\nHost: {DOMAIN}\r\n\r\n".encode())
            self.assertIn(b"200 OK", connection.recv(4096))
            self.cluster.cli("cluster", "settings", "gateway.domain=other.test")
            until("the certificate has the new domain", lambda: self.serial("web.other.test"))
            connection.sendall(b"GET / HTTP/1.1\r\nHost: web.other.test\r\n\r\n")
            self.assertIn(b"200 OK", connection.recv(4096))
        self.cluster.cli("cluster", "settings", "gateway.max_connections=100")
        until("the port is bound again", lambda: len(self.gateway()["problems"]) == 2 and self.serial(DOMAIN))

    def test_a_port_in_use_is_reported_and_retried(self):
        with socket.create_server((ADDRESSES[1], self.port)):
            self.listen(self.port)
            until("all managers report it", lambda: len(self.gateway()["problems"]) == 3)
            self.cluster.kill("manager-2")
            self.restart(2)
            until("health has it", lambda: [check["healthy"] for check in self.checks("gateway")] == [False] * 3)
            self.assertRegex(self.attempt("gateway", "status").stderr, "manager 2 cannot listen on .*`gateway.listen`")
            self.assertEqual(self.metric("quorate_gateway_problems"), 1)
        until("a manager has the port", lambda: self.serial(DOMAIN))

        with socket.create_server((ADDRESSES[1], self.spare_port)):
            self.listen(self.spare_port)
            until("the old port stays", lambda: any("still listens" in one["problem"] for one in self.gateway()["problems"]))
            self.assertEqual(json.loads(self.curl(DOMAIN, "/web/"))["path"], "/")

    def test_a_plain_gateway_keeps_its_port_if_the_move_to_https_fails(self):
        self.addCleanup(self.cluster.cli, "cluster", "settings", "--unset", "gateway.plain", "--unset", "gateway.http_listen")
        old, new = (f"{ADDRESSES[1]}:{port}" for port in (self.http_port, self.port))
        self.cluster.cli("cluster", "settings", f"gateway.listen={old}", "gateway.plain=true")
        until("the gateway listens", lambda: self.gateway()["listeners"])
        with socket.create_server((ADDRESSES[1], self.port)):
            self.cluster.cli("cluster", "settings", f"gateway.listen={new}", f"gateway.http_listen={old}", "gateway.plain=false")
            until("the old port stays", lambda: any("still listens" in one["problem"] for one in self.gateway()["problems"]))
            self.assertEqual(self.plain(DOMAIN, "/web/x").json["path"], "/x")

    def test_a_limit_that_the_manager_has_no_room_for_is_logged(self):
        def warnings() -> int:
            return (
                (self.cluster.directory / "manager-1.log").read_text().count("fewer connections than `gateway.max_connections`")
            )

        self.cluster.cli("cluster", "settings", "gateway.max_connections=8")
        self.listen(self.port)
        until("all managers have tried the port", lambda: len(self.gateway()["problems"]) == 2)
        before = warnings()
        self.cluster.cli("cluster", "settings", "gateway.max_connections=4000000000")
        until("the manager warns", lambda: warnings() == before + 1)

    def test_a_port_in_use_in_the_managers_own_configuration_fails_its_start(self):
        self.cluster.kill("manager-3")
        self.addCleanup(self.restart, 3)
        with socket.create_server((ADDRESSES[1], self.port)):
            config = self.cluster.directory / "manager-3/manager.toml"
            line = [self.cluster.program, "manager", "--config", config, "--set", f"gateway.listen={ADDRESSES[1]}:{self.port}"]
            done = subprocess.run(line, env=self.cluster.env, capture_output=True, text=True, timeout=120, check=False)
        self.assertNotEqual(done.returncode, 0)
        self.assertIn("set `gateway.listen` to a free address", done.stderr)
