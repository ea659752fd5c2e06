"""The ports of agents in the containers of a Docker Engine, which runs on a machine of the test.

A container that Quorate creates has no rules of its own. Users of its machine who are not agents can reach it, as they can any other.
"""

import json
import shutil
import tarfile
from typing import Any

from harness import capture, until

from .lan import must
from .probes import DECLARED, OTHER_HOST, PORTS, PUBLISHED, UNDECLARED, ProbeTest, server, user_of

SLEEP = ["busybox", "sleep", "86400"]
IPV6_NETWORK = "2001:db8:1::/64"


class Containers(ProbeTest):
    @classmethod
    def prepare(cls) -> None:
        lan = cls.lan
        cls.box = box = lan.add_machine("box")
        box.sh("rm -rf /etc/docker")
        box.spawn("engine", "dockerd", "--log-level=warn", "--ipv6", f"--fixed-cidr-v6={IPV6_NETWORK}")
        cls.docker = [*box.enter, "env", "-u", "DOCKER_HOST", "-u", "DOCKER_CONTEXT", f"HOME={lan.home}", "docker"]
        until("the engine responds", lambda: capture([*cls.docker, "version"]).returncode == 0)
        # The engine sets this policy only if forwarding was off, and a new namespace inherits that from the real host.
        box.sh("iptables -P FORWARD DROP")
        must("ip", "route", "add", "172.16.0.0/12", "via", box.ipv4)
        must("ip", "route", "add", IPV6_NETWORK, "via", box.ipv6)
        with tarfile.open(lan.home / "image.tar", "w", dereference=True) as files:
            files.add(shutil.which("busybox"), "bin/busybox")
            files.add("/tmp", "tmp", recursive=False)
        must(*cls.docker, "import", lan.home / "image.tar", "tools")
        must(*cls.docker, "run", "--detach", "--name=stranger", "tools", *SLEEP)
        cls.stranger = [*cls.docker, "exec", "stranger"]

        box.start_runner("engine.socket=/run/docker.sock")
        lan.cli("cluster", "settings", "adoption.enabled=true", "adoption.grace=1s")
        lan.cli("pool", "images", "--allow=tools", "--grant=publish")
        lan.deploy("local", "--constraints=box", "--", *SLEEP)

    def addresses(self, agent: str) -> list[str]:
        """Those of the agent's container, on all of its networks."""
        lines = must(*self.agent(agent), "busybox", "ip", "-o", "addr").splitlines()
        found = [line.split()[3].partition("/")[0] for line in lines if "scope global" in line]
        self.assertTrue(found, lines)
        return found

    def test_an_adopted_container(self) -> None:
        # Only the container's own rules keep the other host out then.
        self.box.sh("iptables -P FORWARD ACCEPT")
        self.addCleanup(self.box.sh, "iptables -P FORWARD DROP")
        must(*self.docker, "run", "--detach", "--name=adopted", "--label=quorate.enable=true", "tools", *SLEEP)
        until("it is adopted", lambda: '"state": "ready"' in self.lan.attempt("container", "get", "adopted", "-o=json").stdout)
        flags = ["--constraints=!box,!pool", "--expose=http", f"--set=ports=[{DECLARED}, {PUBLISHED}]"]
        self.lan.deploy("web", *flags, f"--set=publish=[{PUBLISHED}]", "--allow-public", "--", *server("web", *PORTS))
        self.lan.deploy("neighbour", "--constraints=!box,!pool", "--", *SLEEP)
        outer = self.addresses("web")
        self.assertEqual([":" in one for one in outer], [False, True])
        every = [*outer, "127.0.0.1", "::1"]

        self.assert_reaches(self.agent("web"), every, PORTS)
        for caller in (OTHER_HOST, user_of(self.box), self.agent("local"), self.stranger):
            with self.subTest(caller=caller[-2:]):
                self.assert_reaches(caller, outer, [PUBLISHED])
        self.assert_reaches(self.agent("neighbour"), every, [PUBLISHED])
        self.assert_reaches([*self.docker, "exec", "--user=1234", "adopted"], every, [PUBLISHED])
        self.assertEqual(self.lan.call("/web/"), "web\n")
        self.assert_shown_as_closed("web")
        self.assertNotIn("quorate-firewall", must(*self.docker, "ps", "--all"))

    def test_a_container_for_an_image(self) -> None:
        for team in ("red", "blue"):
            self.lan.cli("namespace", "create", team)
        self.lan.deploy("blue-job", "--image=tools", "--", *SLEEP, wait=False)
        self.lan.deploy("red-web", "--image=tools", "--expose=http", f"--set=ports=[{DECLARED}]", "--", *server("red", *PORTS))
        self.lan.wait_for("blue-job")
        outer = self.addresses("red-web")

        self.assert_reaches(self.agent("red-web"), [*outer, "127.0.0.1"], PORTS)
        self.assertEqual(self.lan.call("/red-web/"), "red\n")
        self.assert_reaches(self.agent("blue-job"), [*outer, "127.0.0.1"], [])
        for caller in (OTHER_HOST, self.agent("local"), self.stranger):
            with self.subTest(caller=caller[-2:]):
                self.assert_reaches(caller, outer, [])

    def test_a_compose_service(self) -> None:
        db = {
            "command": server("db", *PORTS),
            "ports": [f"9003:{PUBLISHED}"],
            "x-quorate": {"expose": "http", "ports": [DECLARED]},
        }
        self.apply("shop", db=db, app={"command": SLEEP})
        self.apply("blog", app={"command": SLEEP})
        self.lan.wait_for("shop-db", "shop-app", "blog-app")
        outer = self.addresses("shop-db")

        self.assert_reaches(self.agent("shop-db"), [*outer, "127.0.0.1"], PORTS)
        self.assert_reaches(self.agent("shop-app"), ["db"], PORTS)
        self.assertEqual(self.lan.call("/shop-db/"), "db\n")
        for caller in (OTHER_HOST, self.agent("local"), self.stranger, self.agent("blog-app")):
            with self.subTest(caller=caller[-2:]):
                self.assert_reaches(caller, outer, [], [DECLARED, UNDECLARED])
                self.assert_reaches(caller, [self.box.ipv4], [9003], [9003, *PORTS])

    def test_a_service_is_held_on_ipv6(self) -> None:
        self.lan.cli("pool", "images", "--grant=image-user")
        # It has a volume, and so `sync`. Each request is a write, and it saves by itself only once an hour.
        script = "cd /data; echo db >index.html; exec busybox httpd -f -vv -p 8001 2>>requests"
        db = {"command": ["busybox", "sh", "-c", script], "volumes": ["/data"]}
        self.apply("bank", db=db, app={"command": SLEEP})
        self.lan.wait_for("bank-db")
        self.lan.cli("agent", "update", "bank-db", "--set=checkpoint.every=1h")
        # A project's own network has no IPv6.
        must(*self.docker, "network", "connect", "bridge", self.lan.container_of("bank-db"))
        (ipv6,) = [one for one in self.addresses("bank-db") if ":" in one]
        before = self.lan.saves("bank-db")
        self.assert_reaches(self.stranger, [ipv6], [DECLARED], [DECLARED])
        self.assertNotEqual(self.lan.saves("bank-db"), before)
        client = must(*self.docker, "inspect", "--format={{.NetworkSettings.Networks.bridge.GlobalIPv6Address}}", "stranger")
        self.assertIn(f"[{client}]", must(*self.agent("bank-db"), "busybox", "cat", "/data/requests"))

    def apply(self, project: str, **services: dict[str, Any]) -> None:
        for service in services.values():
            service["image"] = "tools"
            service["command"] = [word.replace("$", "$$") for word in service["command"]]
            service.setdefault("x-quorate", {})["update"] = {"settle_seconds": 0}
        file = self.lan.home / project / "compose.yaml"
        file.parent.mkdir()
        file.write_text(json.dumps({"name": project, "services": services}))
        self.lan.cli("apply", "-f", file, "--allow-public", "--no-wait")
