"""Links between agents on different machines."""

import itertools
import json
import select
import subprocess
import threading
from contextlib import suppress

from harness import PATIENCE, TOOLS, capture, until

from .lan import AGENTS, PYTHON, LanTest, end
from .probes import user_of
from .servers import PASSWORD, deploy_echo, deploy_postgres

SLEEP = ["--", "sleep", "infinity"]


class Site(LanTest):
    managers = 3
    runners = ("front", "first", "second")

    def test_a_site_returns_with_all_confirmed_orders(self) -> None:
        lan = self.lan
        deploy_postgres(lan, "db", "--constraints=!front", wait=False)
        redis = 'exec redis-server --dir "$QUORATE_STATE_DIR" --appendonly yes --appendfsync always --requirepass "$0"'
        flags = ["--constraints=!front", "--state-dir", "--sync", "--set=ports=[6379]"]
        lan.deploy("cache", *flags, "--", "sh", "-c", redis, PASSWORD, wait=False)
        flags = ["--constraints=front", "--expose=http", "--at-least-once", "--link=db:5432", "--link=cache"]
        flags += [f"--env=DATABASE_URL=postgres://shop:{PASSWORD}@${{DB_HOST}}:${{DB_PORT}}/postgres"]
        flags += [f"--env=REDIS_URL=redis://:{PASSWORD}@localhost:${{CACHE_PORT}}"]
        lan.deploy("web", *flags, "--", TOOLS / "pools/bin/python", AGENTS / "shop.py")
        site = lan.replica("web")["epoch"]
        self.start_orders()
        self.assert_site_returns()
        topology = lan.cli("cluster", "topology")
        self.assertRegex(topology, r"web -> db:5432\n.* web -> cache$")

        old = lan.container_of("db")
        lan.cli("agent", "migrate", "db")
        new = lan.container_of("db")
        self.assertEqual({old, new}, {"first", "second"})
        self.assert_site_returns()

        if lan.container_of("cache") != new:
            lan.cli("agent", "migrate", "cache")
            self.assert_site_returns()
        lan.machines[new].power_off()
        self.assert_site_returns()
        self.assertEqual([lan.container_of(name) for name in ("db", "cache")], [old, old])

        lan.kill_managers()
        lan.start_managers()
        self.assert_site_returns()
        web = lan.replica("web")
        self.assertEqual((web["epoch"], web["restarts"]), (site, 0))

    def start_orders(self) -> None:
        """Places orders until the test ends, so that each fault hits one."""
        self.confirmed: list[int] = []
        done = threading.Event()

        def place() -> None:
            for order in itertools.count():
                if self.lan.call(f"/web/{order}", "POST"):
                    self.confirmed.append(order)
                if done.wait(0.02):
                    return

        thread = threading.Thread(target=place)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(done.set)

    def assert_site_returns(self) -> None:
        before = len(self.confirmed)
        until("the site confirms orders", lambda: len(self.confirmed) >= before + 5)
        confirmed = set(self.confirmed)
        stored = json.loads(until("the site lists its orders", lambda: self.lan.call("/web/")))
        self.assertEqual({name: confirmed - set(orders) for name, orders in stored.items()}, {"db": set(), "cache": set()})


class Client:
    """A program that runs as a replica, and is driven line by line."""

    def __init__(self, test: LanTest, agent: str, *command: object, replica: int = 1) -> None:
        line = test.lan.command("agent", "exec", "-i", f"--replica={replica}", agent, "--", *command)
        self._process = subprocess.Popen(line, env=test.lan.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        test.addCleanup(end, self._process)

    def read(self) -> list[str]:
        """The words of its next line, or none if it has exited."""
        assert select.select([self._process.stdout], [], [], PATIENCE)[0], "the client neither responds nor exits"
        return self._process.stdout.readline().decode().split()

    def ask(self) -> list[str]:
        with suppress(BrokenPipeError):
            self._process.stdin.write(b"\n")
        return self.read()


class Links(LanTest):
    runners = ("near", "far")

    @classmethod
    def prepare(cls) -> None:
        cls.near, cls.far = cls.lan.machines["near"], cls.lan.machines["far"]
        deploy_echo(cls.lan, "echo", 7001, "--constraints=far", "--at-least-once")
        cls.echo = ["echo", cls.far.ipv4]

    def deploy_client(self, name: str, *flags: str, token: str | None = None) -> None:
        self.lan.deploy(name, "--constraints=near", "--at-least-once", *flags, *SLEEP, token=token)

    def connect(self, agent: str, port: object = "$ECHO_PORT", replica: int = 1) -> Client:
        return Client(self, agent, "sh", "-c", f"exec busybox nc 127.0.0.1 {port}", replica=replica)

    def link_problems(self) -> list[str]:
        checks = json.loads(self.lan.attempt("cluster", "health", "-o", "json").stdout)["checks"]
        return [check["detail"] for check in checks if check["name"] == "links" and not check["healthy"]]

    def test_the_server_sees_no_loopback_address(self) -> None:
        self.deploy_client("remote", "--link=echo")
        self.lan.deploy("beside", "--constraints=far", "--link=echo:7001", *SLEEP)
        for agent in ("remote", "beside"):
            self.assertEqual(self.connect(agent).ask(), self.echo)

    def test_only_the_replica_can_use_its_link(self) -> None:
        self.deploy_client("owner", "--link=echo")
        self.deploy_client("neighbour")
        port = int(self.lan.cli("agent", "exec", "owner", "--", "printenv", "ECHO_PORT"))
        self.assertEqual(self.connect("owner", port).ask(), self.echo)
        self.assertEqual(self.connect("neighbour", port).ask(), [])
        script = f"echo | busybox nc 127.0.0.1 {port}"
        self.assertEqual(capture([*user_of(self.near), "sh", "-c", script], timeout=PATIENCE).stdout, "")

    def test_replicas_and_agents_share_a_local_port(self) -> None:
        deploy_echo(self.lan, "second", 7002, "--constraints=far")
        self.deploy_client("pair", "--replicas=2", "--set=links=[{agent: echo, local_port: 5000}]")
        self.deploy_client("third", "--set=links=[{agent: second, local_port: 5000}]")
        for replica in (1, 2):
            self.assertEqual(self.connect("pair", 5000, replica).ask(), self.echo)
        self.assertEqual(self.connect("third", 5000).ask(), ["second", self.far.ipv4])
        self.lan.cli("agent", "rm", "third", "--yes")
        self.lan.cli("agent", "scale", "pair", "1")
        self.assertEqual(self.connect("pair", 5000).ask(), self.echo)

    def test_a_withdrawn_reach_ends_open_connections(self) -> None:
        self.lan.cli("namespace", "create", "team")
        token = self.lan.cli("token", "create", "team", "--role=operator", "--namespace=team")
        refused = self.lan.attempt("--no-namespace", "agent", "deploy", "--name=team-app", "--link=echo", *SLEEP, token=token)
        self.assert_refused(refused, "reach")
        self.lan.cli("namespace", "update", "team", "--reach=echo")
        self.deploy_client("team-app", "--no-namespace", "--link=echo", token=token)
        client = self.connect("team-app")
        self.assertEqual(client.ask(), self.echo)

        self.lan.cli("namespace", "update", "team", "--clear=reach")
        self.assertEqual(client.read(), [])
        self.assertEqual(self.connect("team-app").ask(), [])
        self.assertIn("team-app -> echo fails: the reach to `echo` was withdrawn", self.lan.cli("cluster", "topology"))
        self.lan.cli("namespace", "update", "team", "--reach=echo")
        self.assertEqual(self.connect("team-app").ask(), self.echo)

    def test_a_link_wakes_a_sleeper_and_an_idle_connection_lets_it_sleep(self) -> None:
        def is_asleep() -> bool:
            return self.lan.replica("sleeper")["state"] == "stopped"

        deploy_echo(self.lan, "sleeper", 7003, "--constraints=far", "--sleep-after=2s")
        self.deploy_client("waker", "--link=sleeper")
        until("it sleeps", is_asleep)
        client = self.connect("waker", "$SLEEPER_PORT")
        self.assertEqual(client.ask(), ["sleeper", self.far.ipv4])
        until("it sleeps despite the open connection", is_asleep)
        self.assertEqual(client.read(), [])
        self.assertEqual(self.connect("waker", "$SLEEPER_PORT").ask(), ["sleeper", self.far.ipv4])

    def test_a_link_survives_a_restart_of_each_runner(self) -> None:
        script = 'while sleep 0.2; do echo | busybox nc 127.0.0.1 "$ECHO_PORT" | sed "s/^/$$ /" >>/dev/shm/replies; done'
        self.lan.deploy("steady", "--constraints=near", "--at-least-once", "--link=echo", "--", "sh", "-c", script)

        def replies() -> list[str]:
            return self.near.sh("cat /dev/shm/replies 2>/dev/null || true").splitlines()

        until("the link works", replies)
        for machine in (self.near, self.far):
            machine.kill_runner()
            before = len(replies())
            machine.start_runner()
            until("the link works again", lambda before=before: len(replies()) > before + 1)
        # Each line starts with the client's process id.
        self.assertEqual(len(set(replies())), 1, replies())
        self.lan.cli("agent", "rm", "steady", "--yes")

    def test_a_link_to_a_missing_agent_is_reported_until_that_exists(self) -> None:
        self.deploy_client("early", "--link=late")
        self.assertEqual(self.connect("early", "$LATE_PORT").ask(), [])
        until("the agent shows it", lambda: "there is no agent `late`" in self.lan.cli("agent", "get", "early"))
        problem = "the link from `early` to `late` fails: there is no agent `late`"
        until("the health shows it", lambda: problem in self.link_problems())

        deploy_echo(self.lan, "late", 7004, "--constraints=far")
        self.assertEqual(self.connect("early", "$LATE_PORT").ask(), ["late", self.far.ipv4])
        until("the health has recovered", lambda: problem not in self.link_problems())
        until("the agent has recovered", lambda: "there is no agent" not in self.lan.cli("agent", "get", "early"))

    def test_connections_beyond_the_limit_are_refused(self) -> None:
        deploy_echo(self.lan, "crowded", 7005, "--constraints=far")
        self.deploy_client("greedy", "--set=links=[{agent: crowded, name: ECHO}]")
        self.deploy_client("modest", "--link=echo")
        crowd = Client(self, "greedy", PYTHON, AGENTS / "crowd.py")
        self.assertEqual(crowd.read(), ["768"])
        until("the agent shows it", lambda: "too many connections" in self.lan.cli("agent", "get", "greedy"))
        self.assertEqual(self.connect("modest").ask(), self.echo)
        self.assertEqual(crowd.ask(), [])
        until("the closed connections are free", lambda: self.connect("greedy").ask() == ["crowded", self.far.ipv4])
