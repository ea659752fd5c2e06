"""Days and months pass for machines from `setup` and `join`. They must return with their data, and without an operator."""

import json
import os
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from unittest import mock

from harness import PATIENCE, has_exited, until

from . import clock, machines
from .clock import DAY, WEEK
from .machines import MachinesTest

NOTES = """from pathlib import Path
from quorate import Agent

agent, notes = Agent(), Path(__file__).with_name("notes.txt")


@agent.on_message
def add(message):
    with notes.open("a") as file:
        print(message.payload, file=file)


@agent.on_request
def read(message):
    return " ".join(sorted(set(notes.read_text().split())))


agent.run()
"""


class Time(MachinesTest):
    def setUp(self):
        super().setUp()
        patch = mock.patch.object(machines, "PROGRAM", clock.with_movable_clock(machines.PROGRAM, self.root))
        patch.start()
        self.addCleanup(patch.stop)
        self.addCleanup(clock.set_ahead, 0)
        self.addCleanup(lambda: self.power_off(*self.machines))
        self.ahead, self.notes, self.commands = 0, [], {}

    def machine(self, name):
        machine = super().machine(name)
        # Agents have their own users, who may be unable to run an interpreter in this user's home.
        machine.env["PATH"] = os.defpath + os.pathsep + machine.env["PATH"]
        return machine

    def cluster(self, managers):
        """Returns the managers and a worker, which runs a service with kept files."""
        self.m1 = self.machine("m1")
        self.commands[self.m1] = ("setup",)
        made = self.m1.start(*self.commands[self.m1])
        joining = {f"m{number}": ("--manager", made["manager"]["token"]) for number in range(2, managers + 1)}
        for name, args in (joining | {"w1": (made["worker"]["token"],)}).items():
            machine = self.machine(name)
            self.commands[machine] = ("join", *args)
            machine.start("join", *args)
        (self.m1.dir / "notes.py").write_text(NOTES)
        for machine in self.machines[:-1]:
            self.m1.run("container", "cordon", machine.name)
        self.m1.run("deploy", "notes.py", "--keep-files")
        for machine in self.machines[:-1]:
            self.m1.run("container", "uncordon", machine.name)
        # No run is due by the real clock during a test.
        daily = f"0 {(time.gmtime().tm_hour + 12) % 24} * * *"
        self.m1.run("agent", "deploy", "--name", "report", "--schedule", daily, "--", "true")
        self.ids = self.usable()
        self.assertEqual(len(self.ids), managers + 1)
        self.add_note()
        self.wait_for_notes()
        return list(self.machines)

    def attempt(self, *args):
        return subprocess.run([machines.PROGRAM, *args], env=self.m1.env, capture_output=True, text=True, check=False)

    def containers(self):
        done = self.attempt("container", "ls", "-o", "json")
        return {} if done.returncode else {one["name"]: one for one in json.loads(done.stdout)["items"]}

    def usable(self):
        return {name: one["id"] for name, one in self.containers().items() if one["state"] == "ready" and not one["cordoned"]}

    def add_note(self):
        self.notes.append(f"note{len(self.notes)}")
        self.m1.run("hub", "send", "notes", self.notes[-1])

    def wait_for_notes(self):
        until("the service has all notes", lambda: " ".join(self.notes) in self.attempt("hub", "request", "notes", "all").stdout)

    def jump(self, seconds):
        self.ahead += seconds
        self.jumped_to = (time.time() + self.ahead) * 1000
        clock.set_ahead(self.ahead)

    def power_off(self, *chosen):
        pids = [
            pid for one in chosen if one.process and one.process.poll() is None for pid in clock.process_tree(one.process.pid)
        ]
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(pid, number)
        until("the processes have exited", lambda: all(map(has_exited, pids)))
        for machine in chosen:
            machine.kill()

    def shut_down(self, machine):
        machine.process.terminate()
        machine.process.wait(PATIENCE)
        machine.process = None

    def boot(self, *chosen):
        for machine in chosen:
            # As after a reboot, the runner cannot prove by its lock that its predecessor has exited.
            lock = machine.dir / "var/lib/quorate/runner/lock"
            lock.rename(self.root / f"lock-{lock.stat().st_ino}")
            machine.spawn(*self.commands[machine])

    def successful_runs(self):
        runs = self.m1.json("agent", "get", "report")["schedule"]["runs"]
        return [run for run in runs if run["result"] == "succeeded" and run["started_at"] >= self.jumped_to]

    def assert_recovers(self):
        try:
            for machine in self.commands:
                machine.wait_for("readmitted to the cluster")
            until("every machine is the same container again", lambda: self.usable() == self.ids)
            self.wait_for_notes()
            self.add_note()
            self.wait_for_notes()
            self.assertEqual(len(until("the missed runs are made up", self.successful_runs)), 1)
            until("the cluster is healthy", lambda: self.attempt("cluster", "health").returncode == 0)
        except AssertionError:
            for machine in self.commands:
                print(f"--- {machine.name}\n{machine.log()[-3000:]}")
            for view in (("cluster", "health"), ("container", "ls"), ("agent", "get", "notes")):
                print(self.attempt(*view).stdout)
            raise

    def test_a_week_with_everything_off(self):
        everything = self.cluster(3)
        self.power_off(*everything)
        self.jump(WEEK)
        self.boot(*everything)
        self.assert_recovers()

    def test_a_week_with_everything_on(self):
        self.cluster(3)
        self.jump(WEEK)
        self.assert_recovers()

    def test_a_week_with_one_machine_off(self):
        _, _, m3, w1 = self.cluster(3)
        for machine in (w1, m3):
            self.shut_down(machine)
            self.jump(WEEK)
            until("the schedule runs without it", self.successful_runs)
            self.m1.run("cluster", "ca", "rotate")
            self.add_note()
            self.wait_for_notes()
            self.boot(machine)
            self.assert_recovers()

    def test_more_than_a_year_after_a_shutdown(self):
        m1, w1 = self.cluster(1)
        m1.run("agent", "update", "notes", "--constraints", "quorate.machine=w1", "--wait")
        self.shut_down(w1)
        # This one waits in the mailbox.
        self.add_note()
        self.shut_down(m1)
        self.jump(400 * DAY)
        self.boot(m1)
        until("the manager is back", lambda: "m1" in self.usable())
        self.boot(w1)
        self.assert_recovers()

    def test_an_older_copy_and_a_removed_machine_stay_out(self):
        m1, w1 = self.cluster(1)
        data, older, latest = w1.dir / "var/lib/quorate/runner", self.root / "older", self.root / "latest"
        self.shut_down(w1)
        shutil.copytree(data, older, ignore=lambda _, names: [name for name in names if not (data / name).is_file()])
        w1.start(*self.commands[w1])
        until("the worker has a newer start number", lambda: self.usable() == self.ids)
        self.shut_down(w1)
        self.jump(WEEK)

        data.rename(latest)
        older.rename(data)
        identity = (data / "identity.json").read_text()
        self.boot(w1)
        w1.wait_for("is an older copy")
        until("the copy is quarantined", lambda: self.containers()["w1"]["cordoned"])
        self.power_off(w1)
        self.assertEqual((data / "identity.json").read_text(), identity)
        data.rename(older)
        latest.rename(data)
        self.boot(w1)
        self.assert_recovers()

        self.shut_down(w1)
        m1.run("leave", "w1")
        self.jump(WEEK)
        self.boot(w1)
        w1.wait_for("its container was removed")
        self.assertEqual(list(self.containers()), ["m1"])

    def test_an_existing_cluster_quarantines_until_an_admin_changes_that(self):
        m1, w1 = self.cluster(1)
        m1.run("cluster", "settings", "--unset", "runners.readmit")
        self.jump(WEEK)
        until("both machines are quarantined", lambda: sum(bool(one["cordoned"]) for one in self.containers().values()) == 2)
        w1.wait_for("quorate cluster settings runners.readmit=auto")
        self.assertEqual(self.usable(), {})
        m1.run("cluster", "settings", "runners.readmit=auto")
        self.assert_recovers()

    def test_a_local_cluster_keeps_its_runner_for_a_week(self):
        self.m1 = laptop = self.machine("laptop")
        laptop.env["QUORATE_DIR"] = data = str(laptop.dir / "cluster")
        line = [machines.PROGRAM, "dev", "--no-adopt", "--managers=1", "--runners=1", f"--port={laptop.port}", "--data", data]
        seen = []
        for _ in range(2):
            with open(laptop.dir / "log", "w") as log:
                laptop.process = subprocess.Popen(line, env=laptop.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            laptop.wait_for("press Ctrl-C")
            seen.append(until("the runner is ready", self.usable))
            self.shut_down(laptop)
            self.jump(WEEK)
        self.assertEqual(*seen)
