"""The ports of agents under the root runner of a machine."""

from harness import until

from .lan import PYTHON, must
from .probes import DECLARED, OTHER_HOST, PORTS, PUBLISHED, UNDECLARED, ProbeTest, reached, server, targets, user_of

LOOPBACK = ["127.0.0.1", "::1"]


class MachineTest(ProbeTest):
    runners = ("box",)

    @classmethod
    def prepare(cls) -> None:
        cls.box = cls.lan.machines["box"]
        cls.outer = [cls.box.ipv4, cls.box.ipv6]
        cls.all = cls.outer + LOOPBACK

    def start_service(self, text: str, listen: object, port: int) -> None:
        """Starts a server of the machine, as root."""
        self.box.spawn(text, *server(text, listen))
        until(f"{text} listens", lambda: reached(self.box.enter, targets(["127.0.0.1"], [port])))


class Closed(MachineTest):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        cls.lan.cli("pool", "images", "--grant", "publish")
        # It outlives its runner for as long as a test takes.
        flags = ["--at-least-once", "--expose=http", f"--set=ports=[{DECLARED}, {PUBLISHED}]", f"--set=publish=[{PUBLISHED}]"]
        cls.lan.deploy("web", *flags, "--allow-public", "--", *server("web", *PORTS))
        cls.lan.deploy("neighbour", "--at-least-once", "--", "sleep", "infinity")

    def assert_closed(self) -> None:
        self.assert_reaches(self.agent("web"), self.all, PORTS)
        self.assert_reaches(OTHER_HOST, self.outer, [PUBLISHED])
        self.assert_reaches(user_of(self.box), self.all, [PUBLISHED])
        self.assert_reaches(self.agent("neighbour"), self.all, [PUBLISHED])
        self.assertEqual(self.lan.call("/web/"), "web\n")

    def wait_until_published(self) -> None:
        until("the published port is open", lambda: reached(OTHER_HOST, targets([self.box.ipv4], [PUBLISHED])))

    def test_only_the_published_port_is_open_to_others(self) -> None:
        self.assert_closed()
        self.assert_shown_as_closed("web")

    def test_nothing_arrives_with_syn_cookies(self) -> None:
        self.box.sh("echo 2 >/proc/sys/net/ipv4/tcp_syncookies")
        self.addCleanup(self.box.sh, "echo 1 >/proc/sys/net/ipv4/tcp_syncookies")
        # Such a handshake has no user, so the rules need the port's number, which the runner finds in its next scan.
        until("the ports are listed", lambda: str(UNDECLARED) in self.box.sh("nft list set inet quorate held"))
        for caller, hosts in ((OTHER_HOST, self.outer), (user_of(self.box), self.all), (self.agent("neighbour"), self.all)):
            self.assertEqual(reached(caller, targets(hosts, [DECLARED, UNDECLARED]), page="index.html"), set())
        self.assert_reaches(OTHER_HOST, self.outer, [PUBLISHED])
        self.assert_reaches(self.agent("web"), self.all, PORTS)
        self.assertEqual(self.lan.call("/web/"), "web\n")
        self.lan.call("/web/last")
        until("the log is complete", lambda: "url:/last" in self.lan.logs("web"))
        self.assertNotIn("url:/index.html", self.lan.logs("web"))

    def test_a_flushed_ruleset_is_repaired(self) -> None:
        self.box.sh("nft flush ruleset")
        closed = targets(self.outer, [DECLARED, UNDECLARED])
        until("the ports are closed again", lambda: not reached(OTHER_HOST, closed))
        self.wait_until_published()
        self.assert_closed()

    def test_a_saved_ruleset_can_be_loaded(self) -> None:
        self.box.sh("{ echo flush ruleset; nft list ruleset; } >/run/saved.nft; nft -f /run/saved.nft")
        self.assert_closed()

    def test_the_declared_ports_of_a_named_user_are_closed(self) -> None:
        self.lan.deploy("named", "--user=2345", "--expose=http", "--set=ports=[8011]", "--", *server("named", 8011))
        # Another program of that user is no agent.
        self.box.spawn("other", *user_of(self.box, 2345)[len(self.box.enter) :], *server("other", 8012))
        until("the other program listens", lambda: reached(self.box.enter, targets(LOOPBACK, [8012])))
        self.assert_reaches(self.agent("named"), self.all, [8011, 8012], [8011, 8012])
        self.assert_reaches(OTHER_HOST, self.outer, [8012], [8011, 8012])
        self.assert_reaches(user_of(self.box), self.all, [8012], [8011, 8012])
        self.assert_reaches(self.agent("neighbour"), self.all, [8012], [8011, 8012])
        self.assertEqual(self.lan.call("/named/"), "named\n")

    def test_the_machines_services_stay_open_and_agents_stay_closed_without_a_runner(self) -> None:
        def check() -> None:
            ports = [22, 2222, *PORTS]
            self.assert_reaches(OTHER_HOST, self.outer, [22, 2222, PUBLISHED], ports)
            self.assert_reaches(user_of(self.box), self.all, [22, 2222, PUBLISHED], ports)

        self.start_service("early", 22, 22)
        self.lan.deploy("claimant", "--at-least-once", "--set=ports=[22, 2222]", "--", "sleep", "infinity")
        self.start_service("late", 2222, 2222)
        check()
        self.box.kill_runner()
        try:
            check()
            until("the listed ports expire", lambda: "elements" not in self.box.sh("nft list set inet quorate held"))
            check()
        finally:
            self.box.start_runner()
        until("the runner is back", lambda: self.lan.call("/web/"))
        for agent in ("web", "neighbour"):
            until(f"{agent} runs", lambda agent=agent: self.lan.attempt("agent", "exec", agent, "--", "true").returncode == 0)
        check()
        self.assert_closed()


class Listeners(MachineTest):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        # Calls to an agent that is not ready would wait for 30 seconds.
        cls.lan.cli("cluster", "settings", "gateway.wait=1s")

    def test_another_programs_listener_is_never_served(self) -> None:
        self.start_service("internal", "127.0.0.1:8021", 8021)
        self.lan.deploy("squatted", "--expose=http", "--set=ports=[8021]", "--", "sleep", "infinity", wait=False)
        until(
            "the status explains it", lambda: "has not started listens on port 8021" in self.lan.cli("agent", "get", "squatted")
        )
        self.assertEqual(self.lan.replica("squatted")["state"], "starting")
        self.assertIsNone(self.lan.call("/squatted/"))
        self.lan.cli("agent", "update", "squatted", "--set=any_listener=true")
        self.assertEqual(self.lan.call("/squatted/"), "internal\n")

    def test_a_listener_that_replaces_the_agents_is_not_served(self) -> None:
        script = "cd; echo own >index.html; busybox httpd -f -p 8022 & echo $! >pid; exec sleep infinity"
        self.lan.deploy("replaced", "--expose=http", "--set=ports=[8022]", "--", "sh", "-c", script)
        self.assertEqual(self.lan.call("/replaced/"), "own\n")
        must(*self.agent("replaced"), "sh", "-c", "kill $(cat ~/pid)")
        until("the port is free", lambda: not self.box.sh("ss -Hltn sport = 8022"))
        self.start_service("successor", 8022, 8022)
        self.assertIsNone(self.lan.call("/replaced/"))
        until("the port is the machine's", lambda: reached(OTHER_HOST, targets(self.outer, [8022])))

    def test_a_server_on_only_the_machines_address_is_served(self) -> None:
        for name, port, host in (("four", 8023, self.box.ipv4), ("six", 8024, f"[{self.box.ipv6}]")):
            self.lan.deploy(name, "--expose=http", f"--set=ports=[{port}]", "--", *server(name, f"{host}:{port}"))
            self.assertEqual(self.lan.call(f"/{name}/"), f"{name}\n")
        self.assert_reaches(OTHER_HOST, self.outer, [], [8023, 8024])

    def test_a_health_check_sends_the_first_host(self) -> None:
        program = """
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.path, "for", self.headers["Host"], flush=True)
        self.send_response(200 if self.headers["Host"] == "shop.example.org" else 400)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
        self.lan.cli("gateway", "allow-host", "*.example.org")
        flags = ["--expose=http", "--host=shop.example.org", "--host=a.example.org", "--set=health={kind: http, path: /up}"]
        self.lan.deploy("shop", *flags, "--", PYTHON, "-c", program)
        self.assertIn("/up for shop.example.org", self.lan.logs("shop"))

    def test_publishing_needs_the_grant(self) -> None:
        words = ["--name=open", "--set=ports=[8025]", "--set=publish=[8025]", "--allow-public", "--", "sleep", "infinity"]
        self.assert_refused(self.lan.attempt("agent", "deploy", *words), "--grant publish")


class Disabled(ProbeTest):
    def test_a_runner_without_the_firewall_says_that_ports_are_open(self) -> None:
        box = self.lan.add_machine("box")
        box.start_runner("agents.firewall=false")
        self.lan.deploy("web", "--expose=http", f"--set=ports=[{DECLARED}]", "--", *server("web", DECLARED))
        self.assert_reaches(OTHER_HOST, [box.ipv4, box.ipv6], [DECLARED], [DECLARED])
        self.assertIn("open to the container's network, because `agents.firewall`", self.lan.cli("container", "get", "box"))
        self.assertEqual(box.sh("nft list ruleset"), "")
