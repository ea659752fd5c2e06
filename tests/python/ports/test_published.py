"""With `sync`, the connections to a published port wait for saves.

The agents save by themselves only once an hour, so a write that is in a save got there because a response waited for it.
"""

import socket
import subprocess
from contextlib import suppress

from harness import PATIENCE, PROGRAM, capture, until

from .lan import AGENTS, PYTHON, Lan, Machine, address, must
from .probes import OTHER_HOST, SILENCE, Caller, ProbeTest, reached, server, targets, user_of

DIARY = 8003
WRITE = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), float(sys.argv[3])) as connection:
    connection.sendall(b"entry\\n")
    print(connection.makefile().readline())
"""
WRITE_TWICE = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), 5) as connection:
    for _ in range(2):
        connection.sendall(b"entry\\n")
        print(connection.makefile().readline().strip())
        sys.stdin.readline()
"""
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), float(sys.argv[3]))"


def write(caller: Caller, host: str, port: int = DIARY, patience: float = PATIENCE / 4) -> list[str]:
    """The number of lines, and the address that the server saw. It is empty if the connection fails."""
    return capture([*caller, PYTHON, "-c", WRITE, host, port, patience]).stdout.split()


def deploy_diary(lan: Lan, name: str, port: int, *flags: str) -> None:
    own = ["--state-dir", "--set=checkpoint.every=1h", f"--set=ports=[{port}]", f"--set=publish=[{port}]", "--allow-public"]
    lan.deploy(name, *own, f"--set=health={{kind: tcp, port: {port}}}", *flags, "--", PYTHON, AGENTS / "diary.py", port)


class Held(ProbeTest):
    runners = ("box",)

    @classmethod
    def prepare(cls) -> None:
        cls.box = cls.lan.machines["box"]
        cls.lan.cli("pool", "images", "--grant", "publish")
        deploy_diary(cls.lan, "diary", DIARY)

    def setUp(self) -> None:
        until("the diary responds", lambda: write(OTHER_HOST, self.box.ipv4))

    def assert_held(self, caller: Caller, host: str, agent: str = "diary", port: int = DIARY) -> str:
        """Returns the address that the server saw."""
        before = self.lan.saves(agent)
        reply = write(caller, host, port)
        self.assertTrue(reply, f"no response from {host}")
        self.assertNotEqual(self.lan.saves(agent), before)
        return reply[1]

    def test_another_host_is_held_and_keeps_its_address(self) -> None:
        self.assertEqual(self.assert_held(OTHER_HOST, self.box.ipv4), address(1))
        self.assertEqual(self.assert_held(OTHER_HOST, self.box.ipv6), "2001:db8::1")

    def test_another_user_is_held_and_does_not_arrive_from_loopback(self) -> None:
        for host in ("127.0.0.1", "::1", self.box.ipv4, self.box.ipv6):
            self.assertIn(self.assert_held(user_of(self.box), host), (self.box.ipv4, self.box.ipv6))
        self.assertEqual(write(self.agent("diary"), "127.0.0.1")[1], "127.0.0.1")

    def test_a_named_user_is_held(self) -> None:
        deploy_diary(self.lan, "named", 8004, "--user=2345")
        until("it responds", lambda: write(OTHER_HOST, self.box.ipv4, 8004))
        self.assert_held(OTHER_HOST, self.box.ipv4, "named", 8004)
        self.assert_held(user_of(self.box), "127.0.0.1", "named", 8004)

    def test_syn_cookies_change_nothing(self) -> None:
        self.box.sh("echo 2 >/proc/sys/net/ipv4/tcp_syncookies")
        self.addCleanup(self.box.sh, "echo 1 >/proc/sys/net/ipv4/tcp_syncookies")
        self.assert_held(OTHER_HOST, self.box.ipv4)

    def test_the_machines_own_filter_sees_the_published_port(self) -> None:
        self.addCleanup(self.box.sh, "nft delete table inet own")
        rules = "iif lo accept; meta l4proto != tcp accept; ct direction reply accept; "
        rules += f"ip saddr {address(1)} tcp dport {DIARY} accept"
        self.box.sh(f"nft 'table inet own {{ chain in {{ type filter hook input priority 0; policy drop; {rules}; }}; }}'")
        self.assert_held(OTHER_HOST, self.box.ipv4)
        self.assertEqual(write(OTHER_HOST, self.box.ipv6, patience=SILENCE), [])

    def test_a_flushed_or_reloaded_ruleset_holds_again(self) -> None:
        for script in ("{ echo flush ruleset; nft list ruleset; } >/run/saved.nft; nft -f /run/saved.nft", "nft flush ruleset"):
            self.box.sh(script)
            until("the port is redirected", lambda: str(DIARY) in self.relays())
            for host, seen in ((self.box.ipv4, address(1)), (self.box.ipv6, "2001:db8::1")):
                self.assertEqual(self.assert_held(OTHER_HOST, host), seen)

    def test_a_connection_from_while_the_table_was_missing_is_reset(self) -> None:
        # With another table, the kernel keeps tracking the connection, and so does not take it for a new one.
        self.box.sh("nft 'table inet own { chain in { type filter hook input priority 0; ct state established accept; }; }'")
        self.addCleanup(self.box.sh, "nft delete table inet own")
        self.box.kill_runner()
        self.box.sh("nft delete table inet quorate")
        line = [*OTHER_HOST, PYTHON, "-uc", WRITE_TWICE, self.box.ipv4, str(DIARY)]
        with subprocess.Popen(
            line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        ) as client:
            try:
                self.assertTrue(client.stdout.readline().strip())
            finally:
                self.box.start_runner()
            until("the port is redirected", lambda: str(DIARY) in self.relays())
            self.assertEqual(client.communicate("\n")[0].strip(), "")

    def test_a_named_user_is_closed_while_another_program_has_the_port_on_another_address(self) -> None:
        hold = "import socket, time; listener = socket.create_server(('127.0.0.1', 8005)); time.sleep(600)"
        self.box.spawn("neighbour", PYTHON, "-c", hold)
        until("it listens", lambda: "8005" in self.box.sh("ss -ltn"))
        serve = f"import socket, time; listener = socket.create_server(('{self.box.ipv4}', 8005)); time.sleep(600)"
        flags = ["--user=2346", "--state-dir", "--set=ports=[8005]", "--set=publish=[8005]", "--allow-public"]
        self.lan.deploy("second", *flags, "--", PYTHON, "-c", serve)
        until("the reason names the port", lambda: "port 8005 is closed" in self.lan.replica("second")["reason"])
        self.assertNotEqual(capture([*OTHER_HOST, PYTHON, "-c", CONNECT, self.box.ipv4, 8005, SILENCE]).returncode, 0)

    def test_a_named_user_does_not_start_beside_its_own_program_on_that_port(self) -> None:
        hold = "import os, socket, time; os.setuid(2347); listener = socket.create_server(('127.0.0.1', 8007)); time.sleep(600)"
        self.box.spawn("twin", PYTHON, "-c", hold)
        until("it listens", lambda: "8007" in self.box.sh("ss -ltn"))
        flags = ["--user=2347", "--state-dir", "--set=ports=[8007]", "--set=publish=[8007]", "--allow-public"]
        self.lan.deploy("third", *flags, "--", "sleep", "infinity", wait=False)
        until("the reason names the port", lambda: "listens on its published port 8007" in self.lan.replica("third")["reason"])

    def test_a_replica_calls_others_from_its_published_port(self) -> None:
        serve = "import socket, time; listener = socket.create_server(('', 8006), reuse_port=True); time.sleep(600)"
        self.lan.deploy(
            "peer", "--state-dir", "--set=ports=[8006]", "--set=publish=[8006]", "--allow-public", "--", PYTHON, "-c", serve
        )
        until("the port is redirected", lambda: "8006 " in self.relays())
        with socket.create_server((address(1), 0)) as other:
            dial = "import socket; own = socket.socket(); own.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1); own.bind(('', 8006))"
            must(*self.agent("peer"), PYTHON, "-c", f"{dial}; own.connect({other.getsockname()}); own.send(b'hello')")
            with other.accept()[0] as connection:
                self.assertEqual(connection.recv(5), b"hello")

    def relays(self) -> str:
        return capture([*self.box.enter, "nft", "list", "map", "inet", "quorate", "relays"]).stdout

    def test_the_machines_services_are_left_alone_and_nothing_passes_without_a_runner(self) -> None:
        services = targets([self.box.ipv4, self.box.ipv6], [22, 2222])
        self.box.spawn("early", *server("early", 22))
        until("it listens", lambda: reached(OTHER_HOST, targets([self.box.ipv4], [22])))
        flags = ["--set=ports=[22, 2222]", "--set=publish=[22, 2222]", "--allow-public"]
        self.lan.deploy("claimant", *flags, "--", "sleep", "infinity")
        self.box.spawn("late", *server("late", 2222))
        until("both are reached", lambda: reached(OTHER_HOST, services) == services)
        self.assertNotRegex(self.relays(), r"\b(22|2222) (timeout|expires)")
        self.box.kill_runner()
        try:
            self.assertEqual(write(OTHER_HOST, self.box.ipv4, patience=SILENCE), [])
            until("the redirection expires", lambda: "elements" not in self.relays())
            for caller in (OTHER_HOST, user_of(self.box)):
                self.assertEqual(write(caller, self.box.ipv4, patience=SILENCE), [])
            self.assertEqual(reached(OTHER_HOST, services, services), services)
        finally:
            self.box.start_runner()
        until("the diary responds", lambda: write(OTHER_HOST, self.box.ipv4))
        self.assert_held(OTHER_HOST, self.box.ipv4)


class Faults(ProbeTest):
    runners = ("first",)

    def test_a_failover_keeps_every_confirmed_write_and_a_withdrawn_grant_closes_the_port(self) -> None:
        lan = self.lan
        lan.cli("pool", "images", "--grant", "publish")
        deploy_diary(lan, "diary", DIARY)
        first = lan.machines["first"]
        second = lan.add_machine("second")
        second.start_runner()
        until("the diary responds", lambda: write(OTHER_HOST, first.ipv4))
        confirmed = max(int(write(OTHER_HOST, first.ipv4)[0]) for _ in range(5))
        first.power_off()
        self.assertEqual(int(until("it has moved", lambda: write(OTHER_HOST, second.ipv4))[0]), confirmed + 1)
        self.assertIn("acknowledged, except the last writes to any logs", lan.cli("agent", "get", "diary"))

        with socket.create_connection((second.ipv4, DIARY), PATIENCE) as connection:
            lan.cli("pool", "images", "--revoke", "publish")
            with suppress(ConnectionResetError):
                self.assertEqual(connection.recv(1), b"")
        until("it runs again", lambda: write(self.agent("diary"), "127.0.0.1"))
        self.assertEqual(write(OTHER_HOST, second.ipv4, patience=SILENCE), [])


class Forwarded(ProbeTest):
    """A service's container may be a router, as a VPN server is. Its table must redirect only its own connections."""

    def test_the_table_of_a_service_leaves_forwarded_connections_alone(self) -> None:
        router = self.lan.add_machine("router")
        behind = self.lan.add_machine("behind")
        far = ["198.51.100.1", "2001:db8:2::1"]
        behind.sh(f"ip addr add {far[0]}/32 dev lo; ip addr add {far[1]}/128 dev lo nodad")
        router.sh("cd /proc/sys/net; echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding")
        router.sh("echo 0 | tee /proc/sys/net/ipv4/conf/*/send_redirects /proc/sys/net/ipv4/conf/*/rp_filter")
        for target, via, next_hop in zip(far, (router.ipv4, router.ipv6), (behind.ipv4, behind.ipv6), strict=True):
            must("ip", "route", "add", target, "via", via)
            router.sh(f"ip route add {target} via {next_hop}")
        for machine in (router, behind):
            self.serve(machine)
        must(*router.enter, PROGRAM, "install-firewall", "relay")
        turn_on = "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('127.113.115.1', 9))"
        self.assertIn("PermissionError", capture([*router.enter, PYTHON, "-c", turn_on]).stderr)

        # No relay listens, so a redirected connection is refused.
        self.assert_reaches(OTHER_HOST, [router.ipv4, router.ipv6], [], [DIARY])
        self.assert_reaches(OTHER_HOST, far, [DIARY], [DIARY])

    def serve(self, machine: Machine) -> None:
        machine.spawn("server", *server(machine.name, DIARY))
        until("it listens", lambda: reached(OTHER_HOST, targets([machine.ipv4], [DIARY])))
