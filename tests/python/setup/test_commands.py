"""`setup`, `join`, `login`, `invite` and `leave`, with real managers and runners in the foreground."""

import shutil
import socket
import time

from harness import until

from .machines import MachinesTest


def voters(machine):
    return [one["id"] for one in machine.json("cluster", "status")["managers"] if one["voter"] and one["healthy"]]


def gateways(machine):
    return {one["manager"]: one["url"] for one in machine.json("gateway", "status")["listeners"]}


def settings_checks(machine):
    return [one["detail"] for one in machine.json("cluster", "health")["checks"] if one["name"] == "settings"]


def ready(machine):
    return sorted(one["name"] for one in machine.json("container", "ls")["items"] if one["state"] == "ready")


class Commands(MachinesTest):
    def test_five_commands_make_a_cluster_and_machines_leave_it(self):
        m1, m2, m3, w1, me = map(self.machine, ["m1", "m2", "m3", "w1", "me"])
        made = m1.start("setup")
        self.assertTrue(made["backup_key"].startswith("AGE-SECRET-KEY-"))
        self.assertEqual(m2.start("join", "--manager", made["manager"]["token"])["manager"], 2)
        (m3.dir / "etc/quorate").mkdir(parents=True)
        (m3.dir / "etc/quorate/manager.toml").write_text("[gateway]\nmax_rate = 7\n")
        m3.start("join", "--manager", made["manager"]["token"])
        w1.start("join", made["worker"]["token"])
        me.run("login", "-", stdin=made["admin"]["token"])
        self.assertIn("one login", w1.run("login", made["admin"]["token"], code=7))

        until("all managers vote", lambda: voters(me) == [1, 2, 3])
        until("all runners are ready", lambda: ready(me) == ["m1", "m2", "m3", "w1"])
        until("all managers have the gateway", lambda: len(gateways(me)) == 3)
        self.assertEqual(len(me.json("context", "show")["endpoints"]), 3)
        stored = me.json("cluster", "settings")["values"]
        self.assertTrue(stored["backups.recipients"].startswith("age1"))
        for path in m1.dir.glob("[ev]*/**/*"):
            self.assertFalse(path.is_file() and made["backup_key"].encode() in path.read_bytes(), path)

        self.assertEqual([detail.split(" lacks ")[0] for detail in settings_checks(me)], ["manager 1", "manager 2"])
        me.run("cluster", "settings", "gateway.max_rate=500")
        expected = ["manager 3's own configuration overrides the cluster's `gateway.max_rate`"]
        until("health names the override", lambda: settings_checks(me) == expected)
        self.assertIn("gateway.max_rate", me.run("cluster", "settings", "gateway.max_rat=1", code=2))

        me.run("agent", "deploy", "--name", "idle", "--replicas", "4", "--wait", "--", "sleep", "3600")
        self.assertIn("still a member", m3.run("leave", "--local", "--prefix", str(m3.dir), code=2))
        me.run("leave", "w1")
        m3.kill()
        me.run("leave", "m3", "--timeout", "60s")
        self.assertEqual((voters(me), ready(me)), ([1, 2], ["m1", "m2"]))
        until("all replicas run", lambda: sum(one["agents"] for one in me.json("container", "ls")["items"]) == 4)

        kept = m3.json("leave", "--local", "--prefix", str(m3.dir))["kept"]
        self.assertEqual([(m3.dir / path / "identity.json").exists() for path in kept], [True, True])
        self.assertEqual(m3.start("join", "--manager", me.json("invite", "manager")["token"])["manager"], 4)
        until("the new manager has the gateway", lambda: sorted(gateways(me)) == [1, 2, 4])

    def test_bad_input_changes_nothing(self):
        m1, other, new = map(self.machine, ["m1", "other", "new"])
        self.assertIn("api", m1.run(*m1.command("setup", "--dry-run")))
        self.assertIn("gateway.domain", m1.run(*m1.command("setup", "--domain", "a b", "--no-acme"), code=2))
        self.assertEqual(m1.files(), set())
        self.assertIn("hide the backup key", m1.run(*m1.command("setup", "-q"), code=2))
        made = m1.start("setup")
        manager, worker, admin = (made[kind]["token"] for kind in ["manager", "worker", "admin"])
        short = m1.json("invite", "worker", "--expires", "1s")
        until("the token has expired", lambda: time.time() * 1000 > short["expires_at"])

        for args, code, expected in [
            ([worker[:-9]], 2, "incomplete or damaged"),
            (["secret"], 2, "does not start with"),
            ([manager], 2, "add --manager"),
            (["--manager", worker], 2, "omit --manager"),
            ([admin], 2, "quorate login"),
            ([short["token"]], 2, "quorate invite worker"),
        ]:
            self.assertIn(expected, new.run(*new.command("join", *args), code=code))
        self.assertIn("list of processes", new.run("join", worker, "--foreground", "--prefix", str(new.dir), code=2))
        with socket.create_server(("127.0.0.1", new.port + 1)):
            self.assertIn(f"port {new.port + 1}", new.run(*new.command("join", "--manager", manager), code=1))
        self.assertEqual(new.files() - {"etc/quorate/setup.lock"}, set())
        self.assertIn("only manager", m1.run("leave", "m1", code=2))

        revoked = [one["id"] for one in m1.json("cluster", "join-token", "ls")["items"]]
        m1.run("cluster", "join-token", "revoke", *revoked)
        self.assertIn("is not valid", new.run(*new.command("join", "--manager", manager), code=1))
        self.assertIn("is not valid", new.run(*new.command("join", worker), code=1))
        new.start("join", m1.json("invite", "worker")["token"])
        new.kill()

        foreign = other.start("setup")["worker"]["token"]
        self.assertIn("another cluster", new.run(*new.command("join", foreign), code=1))
        self.assertIn("already a worker", new.run(*new.command("setup"), code=1))
        other.kill()
        self.assertIn("cannot reach any manager", new.run(*new.command("join", foreign), code=1))
        (other.dir / "etc/quorate/setup.json").unlink()
        before = other.files()
        self.assertIn("set up by hand", other.run(*other.command("setup"), code=1))
        self.assertEqual(other.files(), before)

    def test_join_waits_for_its_engine_and_reports_a_suffix(self):
        m1, twin = map(self.machine, ["m1", "twin"])
        token = m1.start("setup")["worker"]["token"]
        twin.name = "m1"
        self.give_engine(twin, 200)
        joined = twin.start("join", token)
        [engine] = m1.json("engine", "ls")["items"]
        self.assertEqual(engine["state"], "connected")
        self.assertRegex(joined["runner"], "^m1-")
        self.assertEqual(engine["name"], joined["runner"])
        self.assertEqual(joined["machine"], joined["runner"])
        until("it is a machine of its own", lambda: m1.json("container", "get", joined["runner"])["machine"] == joined["machine"])
        self.assertIn(f"`{joined['runner']}`, because `m1` was taken", twin.log())

    def test_join_fails_if_the_managers_cannot_use_its_engine(self):
        m1, w1 = map(self.machine, ["m1", "w1"])
        token = m1.start("setup")["worker"]["token"]
        self.give_engine(w1, 500)
        self.assertIn("its Docker Engine is not connected", w1.run(*w1.command("join", token), code=1))

    def test_a_worker_whose_ca_is_newer_than_the_backup_is_told_how_to_join(self):
        old, new, w1 = map(self.machine, ["m1", "new", "w1"])
        key, backups = self.root / "backup.key", self.root / "backups"
        key.write_text(old.start("setup")["backup_key"])
        old.run("backup", "now")
        shutil.copytree(old.dir / "var/lib/quorate/manager-backups", backups, ignore=shutil.ignore_patterns("*.partial"))
        old.run("cluster", "ca", "rotate", "--timeout", "60s")
        until("the CA is replaced", lambda: not old.json("cluster", "status")["ca"].get("replacing"))
        w1.start("join", old.json("invite", "worker")["token"])
        w1.kill()
        old.kill()

        token = new.start("setup", "--restore", str(backups), "--identity", str(key))["worker"]["token"]
        self.assertIn("after a restore, run `sudo quorate leave --local`", w1.run(*w1.command("join", token), code=1))
        w1.run("leave", "--local", "--prefix", str(w1.dir))
        self.assertEqual(w1.start("join", token)["runner"], "w1")

    def test_an_interrupted_command_is_finished_by_repeating_it(self):
        m1, m2 = map(self.machine, ["m1", "m2"])
        for line in ["starting the manager", "logged in as an admin", "starting the runner"]:
            m1.spawn("setup")
            m1.wait_for(line)
            m1.kill()
        self.assertIn("already has a cluster", m1.run(*m1.command("setup", "--restore", "x", "--identity", "y"), code=1))
        made = m1.start("setup")
        join = ("join", "--manager", m1.json("invite", "manager")["token"])
        for line in ["starting the manager", "starting the runner"]:
            m2.spawn(*join)
            m2.wait_for(line)
            m2.kill()
        m2.start(*join)
        until("both managers vote", lambda: len(voters(m1)) == 2)
        m1.run("config", "put", "kept", "--value", "1", "--timeout", "60s")

        # After a power cut, neither machine may wait for the other before it starts.
        m1.kill()
        m2.kill()
        m2.start(*join)
        self.assertIsNone(m1.start("setup"))
        self.assertEqual(m1.run("config", "get", "kept", "--timeout", "60s").strip(), "1")
        until("both runners are ready", lambda: [name[:2] for name in ready(m1)] == ["m1", "m2"])
        self.assertEqual(m1.json("cluster", "status")["cluster_id"], made["cluster_id"])
        self.assertIn("backups.recipients", m1.json("cluster", "settings")["values"])

    def test_a_restore_on_a_machine_of_the_same_name_survives_interruptions(self):
        old, new = map(self.machine, ["m1", "new"])
        key = self.root / "backup.key"
        key.write_text(old.start("setup")["backup_key"])
        old.run("config", "put", "kept", "--value", "1")
        old.run("backup", "now")
        old.kill()
        new.name = "m1"
        restore = ("setup", "--restore", str(old.dir / "var/lib/quorate/manager-backups"), "--identity", str(key))
        new.spawn(*restore)
        new.wait_for("for the leases")
        new.kill()
        # A restore writes this file first, and the keys last.
        (new.dir / "var/lib/quorate/manager").mkdir(exist_ok=True)
        (new.dir / "var/lib/quorate/manager/identity.json").write_text("{}")
        self.assertIn("has not finished", new.run(*new.command("setup"), code=1))

        self.assertIsNone(new.start(*restore)["backup_key"])
        self.assertEqual(new.run("config", "get", "kept").strip(), "1")
        new.run("leave", "m1")
        self.assertEqual((len(voters(new)), [name[:3] for name in ready(new)]), (1, ["m1-"]))
