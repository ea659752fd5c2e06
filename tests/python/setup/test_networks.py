"""What happens to real machines: new addresses, clones, IPv6, NAT, equal host names and a late Docker."""

import json
import re
import shutil
import subprocess

from harness import PROGRAM, until

from .networks import PUBLIC, NetworkTest
from .test_commands import ready, voters


def peers(host):
    return [one["peer"] for one in host.json("cluster", "status")["managers"] if one["healthy"] and one["voter"]]


def sources(host):
    """The hosts from which the ready runners have connected."""
    return {
        one["name"]: one["address"].rpartition(":")[0] for one in host.json("container", "ls")["items"] if one["state"] == "ready"
    }


def health(host):
    return subprocess.run(
        [*host.wrapper, PROGRAM, "cluster", "health"], env=host.env, capture_output=True, text=True, check=False
    ).stdout


def deploy(host, name="idle", replicas=1):
    host.run("agent", "deploy", "--timeout", "60s", "--name", name, "--replicas", str(replicas), "--wait", "--", "sleep", "3600")


def leave(host, *args, code=0):
    return host.run("leave", "--prefix", str(host.dir), "--timeout", "60s", *args, code=code)


class Cluster(NetworkTest):
    def three_managers(self, network="192.0.2.", last=()):
        m1, m2, m3 = (self.host(f"m{n}", f"{network}1{n}") for n in (1, 2, 3))
        token = m1.start("setup")["manager"]["token"]
        m2.start("join", "--manager", token)
        m3.start("join", "--manager", *last, token)
        until("all managers vote", lambda: voters(m1) == [1, 2, 3])
        return m1, m2, m3


class Addresses(Cluster):
    def test_a_single_machine_follows_its_address(self):
        m1, w1 = self.host("m1", "192.0.2.11"), self.host("w1", "192.0.2.50")
        w1.start("join", m1.start("setup")["worker"]["token"])
        m1.kill()
        m1.set_address("192.0.2.21")
        m1.boot()
        until("the manager has moved", lambda: peers(m1) == ["192.0.2.21:7401"])
        m1.set_address("192.0.2.31")
        until("it has moved without a reboot", lambda: peers(m1) == ["192.0.2.31:7401"])
        m1.wait_for("repeat `quorate join` on its workers")
        w1.kill()
        w1.start("join", m1.json("invite", "worker")["token"])
        w1.wait_for("the session is open")
        until("both runners are ready", lambda: ready(m1) == ["m1", "w1"])
        deploy(m1, replicas=2)
        w1.run("login", m1.json("invite", "admin")["token"])

    def test_a_detected_address_follows_in_a_cluster_and_a_given_one_is_reported(self):
        m1, m2, m3 = self.three_managers(last=("--address", "192.0.2.13"))
        m2.kill()
        m2.set_address("192.0.2.22")
        m2.boot()
        until("a follower has moved", lambda: peers(m1) == ["192.0.2.11:7401", "192.0.2.22:7401", "192.0.2.13:7401"])
        m1.set_address("192.0.2.21")
        until("the leader has moved", lambda: peers(m1) == ["192.0.2.21:7401", "192.0.2.22:7401", "192.0.2.13:7401"])

        m3.kill()
        m3.set_address("192.0.2.23")
        m3.boot()
        m3.wait_for("--address 192.0.2.23")
        until("health names the command", lambda: "--address 192.0.2.23" in health(m1))
        m3.kill()
        m3.start("join", "--manager", "--address", "192.0.2.23", m3.last_command[-1])
        until("all have moved", lambda: peers(m1) == [f"192.0.2.2{n}:7401" for n in (1, 2, 3)])

    def test_the_files_of_version_0_3_keep_their_meaning(self):
        m1 = self.host("m1", "192.0.2.11")
        m1.start("setup")
        m1.kill()
        manager, runner, record = (m1.dir / "etc/quorate" / name for name in ["manager.toml", "runner.toml", "setup.json"])
        old = re.sub("advertise_interface.*\n", "", manager.read_text()).replace("[::]", "0.0.0.0")
        manager.write_text(old)
        runner.write_text(runner.read_text().replace("127.0.0.1", "192.0.2.11"))
        record.write_text(json.dumps({key: json.loads(record.read_text())[key] for key in ["role", "ca", "restore"]}))
        m1.set_address("192.0.2.21")
        m1.boot()
        m1.wait_for("--address 192.0.2.21")
        deploy(m1)
        self.assertEqual(manager.read_text(), old)
        self.assertFalse(m1.reaches("::1", 7400))


class Clones(Cluster):
    def test_a_copy_of_a_worker_cannot_remove_the_original(self):
        m1, w1 = self.host("m1", "192.0.2.11"), self.host("w1", "192.0.2.50")
        made = m1.start("setup")
        w1.start("join", made["worker"]["token"])
        w1.run("login", made["admin"]["token"])
        copy = self.clone(w1, "copy", "192.0.2.51")
        self.assertIn("connected from elsewhere", leave(copy, code=1))
        w1.kill()
        w1.boot()
        w1.wait_for("the session is open")
        w1.kill()
        until("the original is off", lambda: ready(m1) == ["m1"])
        self.assertIn("started elsewhere", leave(copy, code=1))
        copy.boot()
        copy.wait_for("duplicate runner key")
        copy.kill()
        self.assertIn("leave --local", leave(copy, code=1))
        leave(copy, "--local")
        name = copy.start(*copy.last_command)["machine"]
        leave(w1)
        self.assertEqual(sorted(one["name"] for one in m1.json("container", "ls")["items"]), ["m1", name])

    def test_a_copy_of_a_manager_cannot_replace_or_remove_the_original(self):
        m1, _, m3 = self.three_managers()
        before = peers(m1)
        m3.kill()
        shutil.copytree(m1.dir / "home", m3.dir / "home")
        early, late = self.clone(m3, "early", "192.0.2.51"), self.clone(m3, "late", "192.0.2.52")
        m3.boot()
        m3.wait_for("the session is open")
        until("the original is back", lambda: peers(m1) == before)
        early.boot()
        early.wait_for("is a copy of the manager that runs at 192.0.2.13")
        early.kill()
        self.assertIn("copy of `m3`", leave(early, code=1))

        m3.kill()
        for copy, expected in [(early, "is a copy of the manager"), (late, "older copy of manager 3")]:
            copy.boot()
            copy.wait_for(expected)
            copy.kill()
        self.assertIn("registered at another address", leave(late, code=1))
        m3.boot()
        until("the original is back", lambda: peers(m1) == before)
        leave(early, "--local")
        early.boot()
        until("the copy is a manager of its own", lambda: peers(m1) == [*before, "192.0.2.51:7401"])

    def test_a_copy_of_a_single_machine_does_not_become_a_second_cluster(self):
        m1 = self.host("m1", "192.0.2.11")
        m1.start("setup", "--address", "192.0.2.11")
        m1.kill()
        copy = self.clone(m1, "copy", "192.0.2.51")
        m1.boot()
        m1.wait_for("the session is open")
        copy.boot()
        copy.wait_for("is a copy of the manager")
        copy.wait_for("duplicate runner key")


class Networks(Cluster):
    def test_a_cluster_with_only_ipv6(self):
        m1, _, m3 = self.three_managers("2001:db8::")
        w1 = self.host("w1", "2001:db8::50")
        w1.start("join", m1.json("invite", "worker")["token"])
        w1.run("login", m1.json("invite", "admin")["token"])
        deploy(w1, replicas=4)
        for n in (1, 2, 3):
            until("the gateway listens", lambda n=n: w1.reaches(f"2001:db8::1{n}", 7404))
        m3.kill()
        m3.set_address("2001:db8::23")
        m3.sh("ip addr add 2001:db8::99/64 dev eth0 nodad preferred_lft 0")
        m3.boot()
        until("the manager has moved", lambda: peers(w1) == [f"[2001:db8::{n}]:7401" for n in (11, 12, 23)])

    def test_listeners_use_the_families_that_the_machine_has(self):
        m1, m2 = self.host("m1", "192.0.2.11"), self.host("m2", "192.0.2.12")
        m1.sh("echo 1 >/proc/sys/net/ipv6/bindv6only")
        m2.sh("echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6")
        m2.start("join", "--manager", m1.start("setup", "--set", "gateway.http_listen=[::]:80")["manager"]["token"])
        for port in (80, 7400, 7401, 7402, 7404):
            self.assertTrue(m1.reaches("::1", port) and m2.reaches("192.0.2.11", port), port)
            until(f"m2 listens on {port}", lambda port=port: m1.reaches("192.0.2.12", port))
        w1 = self.host("w1", "192.0.2.50")
        w1.start("join", m1.json("invite", "worker")["token"])
        until("all runners are ready", lambda: len(ready(m1)) == 3)
        self.assertEqual(sources(m1), {"m1": "192.0.2.11", "m2": "192.0.2.12", "w1": "192.0.2.50"})

    def test_setup_behind_nat_that_does_not_loop_back(self):
        m1, w1 = self.host("m1", "192.0.2.11"), self.host("w1", "198.51.100.50", "wan")
        self.forward_to("192.0.2.11")
        w1.start("join", m1.start("setup", "--address", PUBLIC)["worker"]["token"])
        self.assertFalse(m1.reaches(PUBLIC, 7400))
        deploy(m1, replicas=2)
        self.assertNotIn("address has changed", m1.log())

    def test_a_worker_joins_through_another_endpoint(self):
        m1, w1 = self.host("m1", "192.0.2.11"), self.host("w1", "198.51.100.50", "wan")
        self.forward_to("192.0.2.11")
        token = m1.start("setup")["worker"]["token"]
        self.assertIn("--endpoint", w1.run(*w1.command("join", token), code=1))
        self.assertIn("HOST:7400", w1.run(*w1.command("join", "--endpoint", "a b", token), code=2))
        w1.start("join", "--endpoint", f"{PUBLIC}:7400", token)
        w1.kill()
        w1.start("join", token)
        self.assertIn(f"{PUBLIC}:7402", (w1.dir / "etc/quorate/runner.toml").read_text())
        w1.wait_for("the session is open")
        m1.kill()
        m1.start("setup", "--address", PUBLIC)
        until("the manager has the public address", lambda: peers(m1) == [f"{PUBLIC}:7401"])


class Machines(NetworkTest):
    def test_equal_host_names_are_separate_machines(self):
        m1, twin = self.host("m1", "192.0.2.11"), self.host("twin", "192.0.2.12")
        twin.sh("hostname m1")
        token = m1.start("setup")["worker"]["token"]
        name = twin.start("join", token)["machine"]
        self.assertRegex(name, "^m1-")
        until("there are two machines", lambda: {one["name"] for one in m1.json("machine", "ls")["items"]} == {"m1", name})
        twin.kill()
        twin.start("join", "--name", "m1", token)
        self.assertIn(f'machine = "{name}"', (twin.dir / "etc/quorate/runner.toml").read_text())
        m1.run("machine", "cordon", name)
        self.assertEqual([one["name"] for one in m1.json("container", "ls")["items"] if one["cordoned"] is not None], [name])

    def test_docker_is_found_later_unless_it_was_declined(self):
        m1, w1 = self.host("m1", "192.0.2.11"), self.host("w1", "192.0.2.50")
        w1.docker = []
        w1.start("join", m1.start("setup")["worker"]["token"])
        self.assertIn("--docker-socket", w1.log())
        for host in (m1, w1):
            host.kill()
            self.give_engine(host, 200)
            host.sh(f"ln -s {host.docker[1]} /run/docker.sock")
            host.docker = []
            host.boot()
        self.assertNotIn("docker.sock", (m1.dir / "etc/quorate/runner.toml").read_text())
        expected = [("w1", "connected")]
        until(
            "the engine is added", lambda: [(one["name"], one["state"]) for one in m1.json("engine", "ls")["items"]] == expected
        )

    def test_a_taken_port_is_reported_with_its_setting(self):
        m1 = self.host("m1", "192.0.2.11")
        token = m1.start("setup", "--set", "gateway.http_listen=0.0.0.0:80")["manager"]["token"]
        m2, other = self.host("m2", "192.0.2.12"), self.machine("other")
        other.wrapper, other.port = m2.wrapper, 80
        other.start("setup")
        self.assertIn("change `gateway.http_listen`", m2.run(*m2.command("join", "--manager", token), code=1))

    def test_agents_do_not_inherit_the_priority_of_the_runner(self):
        m1 = self.host("m1", "192.0.2.11")
        m1.wrapper += ["nice", "-n", str(-5 - int(m1.sh("nice")))]
        m1.start("setup")
        script = "echo runner=$(cut -d' ' -f19 /proc/$PPID/stat) agent=$(nice); exec sleep 3600"
        m1.run("agent", "deploy", "--timeout", "60s", "--name", "show", "--wait", "--", "sh", "-c", script)
        until("the agent has printed", lambda: "agent=" in m1.run("agent", "logs", "show"))
        self.assertIn("runner=-5 agent=0", m1.run("agent", "logs", "show"))
