"""Machines whose disk fills up, or that die. These tests need root."""

import errno
import itertools
import shutil
import subprocess
import time

from harness import until
from harness.machine import Machine

from .health_case import HealthTest

IDLE = "exec sleep 1000"


class MachineTest(HealthTest):
    runners = 0

    def machine(self, name: str, group: str) -> Machine:
        machine = Machine(self.cluster, name, "privileges", has_watches=True, agent=group)
        self.addCleanup(machine.destroy)
        self.cluster.wait_for_container(name)
        return machine


class FullDisk(MachineTest):
    def container_of(self, name: str) -> str:
        until(f"{name} runs", lambda: self.agent(name)["state"] == "running")
        return self.cluster.client.api("GET", f"containers/{self.agent(name)['replicas'][0]['container']}")["name"]

    def test_a_container_gets_no_agent_while_it_is_out_of_space_or_inodes(self) -> None:
        disk = self.cluster.home / "disk"
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m,nr_inodes=2000,mode=755", "tmpfs", disk], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", disk], check=True)
        self.machine("roomy", "roomy")
        self.deploy("first", IDLE)
        self.assertEqual(self.container_of("first"), "roomy")
        small = Machine(self.cluster, "small", "privileges", has_watches=True, agent="small", parent=disk)
        self.addCleanup(small.destroy)
        self.cluster.wait_for_container("small")

        for lack, content in (("space", bytes(1 << 20)), ("inodes", b"")):
            (disk / lack).mkdir()
            with self.assertRaises(OSError) as raised:
                for number in itertools.count():
                    (disk / lack / str(number)).write_bytes(content)
            self.assertEqual(raised.exception.errno, errno.ENOSPC)
            until("health names it", lambda: "container `small` has a full disk" in self.failures("disks"))
            self.assertIn(("container_disk_full", "small"), self.problems())
            self.assertEqual(self.metric('container_disk_full{container="small"}'), 1)
            self.assertIn("ready, disk full", self.cluster.cli("container", "ls"))

            self.deploy(f"free-{lack}", IDLE)
            self.assertEqual(self.container_of(f"free-{lack}"), "roomy")
            self.deploy(f"bound-{lack}", IDLE, constraints="agent=small")
            self.assertIn("1 has a full disk", self.agent(f"bound-{lack}")["reason"])

            shutil.rmtree(disk / lack)
            self.assertEqual(self.container_of(f"bound-{lack}"), "small")
            until("the check passes", lambda: not self.failures("disks"))
            self.assertIsNone(self.metric('container_disk_full{container="small"}'))

    def test_the_only_machine_still_runs_its_own_agents(self) -> None:
        disk = self.cluster.home / "only-disk"
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m,mode=755", "tmpfs", disk], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", disk], check=True)
        self.addCleanup(Machine(self.cluster, "only", "privileges", has_watches=True, agent="only", parent=disk).destroy)
        self.deploy("web", IDLE, constraints="agent=only")
        self.assertEqual(self.container_of("web"), "only")
        (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - (2 << 20)))
        until("health names it", lambda: "container `only` has a full disk" in self.failures("disks"))

        self.cluster.cli("agent", "stop", "web")
        until("it has stopped", lambda: self.agent("web")["state"] == "stopped")
        self.cluster.cli("agent", "start", "web")
        self.assertEqual(self.container_of("web"), "only")


class DeadMachine(MachineTest):
    def test_only_a_service_that_wrote_a_file_raises_an_alert_when_its_machine_dies(self) -> None:
        doomed = self.machine("doomed", "sites")
        for name in ("static", "diary"):
            (self.cluster.home / name / "assets").mkdir(parents=True)
            (self.cluster.home / name / "assets/page").write_text(name)
            self.cluster.cli("deploy", name, "--", "/bin/sleep", "1000")
            until("it has a save", lambda name=name: self.saved_at(name))
        written = time.time() * 1000
        self.cluster.cli("agent", "exec", "diary", "--", "touch", "entry")
        until("the file is saved", lambda: self.saved_at("diary") > written)

        self.machine("spare", "sites")
        doomed.destroy()
        until("both went back", lambda: all(self.agent(name)["replicas"][0].get("went_back") for name in ("static", "diary")))
        items = self.api("cluster/summary")["attention"]["items"]
        self.assertEqual([one["name"] for one in items if one["problem"] == "state_went_back"], ["diary"])
        self.assertEqual(until("the metric counts it", lambda: self.metric("went_back_replicas")), 1)

    def saved_at(self, name: str) -> int:
        saves = self.cluster.client.api("GET", f"agents/{name}/checkpoints?digests=false")["items"]
        return saves[-1]["saved_at"] if saves else 0
