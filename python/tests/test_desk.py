"""The three agents that talk, by the commands of examples/README.md, in real Docker containers."""

import os
import re
import secrets
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import unittest
from pathlib import Path
from typing import Any

from cluster import PACKAGE, PATIENCE, Cluster, until

from quorate import Message

README, HEADING = PACKAGE.parent / "examples/README.md", "## Three agents that talk"

TOPICS = ("price", "order", "fill")

# The parts of the standard library that the agents do without.
SPARE = {"site-packages", "test", "idlelib", "tkinter", "ensurepip", "lib2to3", "pydoc_data", "distutils"}


def make_image(name: str) -> None:
    """Makes what stands for `python:3-slim`, which would need a registry: this Python, with its libraries."""
    library = Path(sysconfig.get_path("stdlib"))
    root = Path("usr", sys.platlibdir, library.name)
    # Of what is compiled it takes only what this process has loaded, which has imported the package, too.
    loaded = {getattr(module, key, None) for module in list(sys.modules.values()) for key in ("__file__", "__cached__")}
    files = {Path("bin/python3"): Path(sys.executable), Path("bin/sleep"): Path(shutil.which("sleep") or "")}
    linked = [*files.values(), *(one for one in loaded if one and one.endswith(".so"))]
    listed = subprocess.run(["ldd", *linked], capture_output=True, text=True).stdout
    shared = {Path(os.path.normpath(one)) for one in re.findall(r"(/\S+) \(0x", listed)}
    files |= {one.relative_to("/"): one for one in shared}
    for folder, below, names in os.walk(library):
        below[:] = set(below) - SPARE
        wanted = (Path(folder, one) for one in names if one.endswith(".py") or f"{folder}/{one}" in loaded)
        files |= {root / one.relative_to(library): one for one in wanted}

    def for_all(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid, entry.gid, entry.mode = 0, 0, 0o755
        return entry

    settings = f"--change=ENV PYTHONHOME=/usr LD_LIBRARY_PATH={':'.join({str(one.parent) for one in shared})}"
    line = ["docker", "import", settings, "-", name]
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as docker:
        with tarfile.open(fileobj=docker.stdin, mode="w|", dereference=True, format=tarfile.GNU_FORMAT) as archive:
            # The directories come first, so that no umask keeps the agents' users out of them.
            for inside in sorted({parent for one in files for parent in one.parents} - {Path()}):
                archive.add(library, str(inside), recursive=False, filter=for_all)
            for inside, outside in files.items():
                archive.add(outside, str(inside), filter=for_all)
    assert docker.returncode == 0


class Desk(unittest.TestCase):
    def setUp(self) -> None:
        # Other tests have containers on the same engine.
        self.name = f"quorate-desk-{secrets.token_hex(4)}"
        self.label = f"quorate.test={self.name}"
        self.addCleanup(subprocess.run, ["docker", "rmi", "--force", self.name], capture_output=True)
        make_image(self.name)
        containers = [f"{self.name}-{number}" for number in (1, 2, 3)]
        self.addCleanup(subprocess.run, ["docker", "rm", "--force", *containers], capture_output=True)
        self.cluster = Cluster("--adopt", self.label)
        self.addCleanup(self.cluster.close)
        (self.cluster.home / "examples").symlink_to(PACKAGE.parent / "examples")
        self.inbox = self.cluster.client.inbox("desk-test", subscribe=["desk.>"])
        self.taken: list[Message] = []
        self.said: list[Message] = []
        self.watched = self.cluster.home / "watched"

    def shell(self, line: str) -> list[str]:
        line = line.replace("deskbox", self.name).replace("python:3-slim", f"--label {self.label} {self.name}")
        return ["timeout", str(3 * PATIENCE), "sh", "-ec", line.replace("quorate deploy", "quorate --timeout=30s deploy")]

    def fills(self) -> list[dict[str, Any]]:
        """Reads on in what the agents have said, and gives all fills so far."""
        self.taken = self.inbox.receive(1000, ack=self.taken)
        self.said += self.taken
        return [one.payload for one in self.said if one.topic == "desk.fill"]

    def goes_on(self) -> None:
        """Waits until an order is filled whose price is not told yet. All three agents have to work for that."""
        self.fills()
        ticks = sum(one.topic == "desk.price" for one in self.said)
        until("the desk goes on", lambda: len(self.fills()) > ticks // 5)
        shown = self.watched.read_text().count("desk.price")
        until("it is watched", lambda: self.watched.read_text().count("desk.price") > shown)

    def test_it_goes_on_through_the_death_of_a_manager_and_of_a_container(self) -> None:
        try:
            self.follow_the_readme()
        except AssertionError:
            self.cluster.show_agents()
            raise
        # No message was lost, none came twice, and each one has changed the state of its receiver once.
        ticks, orders, fills = ([one.payload for one in self.said if one.topic == f"desk.{what}"] for what in TOPICS)
        self.assertEqual([one["tick"] for one in ticks], list(range(1, len(ticks) + 1)))
        self.assertEqual([(one["order"], one["tick"]) for one in orders], [(n + 1, 5 * n + 5) for n in range(len(orders))])
        self.assertEqual([(one["order"], one["filled"]) for one in fills], [(n + 1, n + 1) for n in range(len(fills))])
        self.assertEqual(fills[-1]["position"], sum(one["shares"] for one in orders[: len(fills)]))
        self.assertEqual(self.cluster.client.dead_letters(), [])
        # One trace leads from a price to its fill.
        traced = {one.topic for one in self.said if one.traceparent == self.said[4].traceparent}
        self.assertEqual(traced, {f"desk.{what}" for what in TOPICS})

    def follow_the_readme(self) -> None:
        section = README.read_text().split(HEADING)[1].split("\n## ")[0]
        home, env = self.cluster.home, self.cluster.env
        deaths = 0
        for line in re.findall(r"^\$ (.*)", section, re.MULTILINE):
            if line.startswith("quorate hub subscribe"):
                with self.watched.open("wb") as out:
                    watcher = subprocess.Popen(self.shell(f"exec {line}"), cwd=home, env=env, stdout=out)
                self.addCleanup(watcher.wait)
                self.addCleanup(watcher.terminate)
            else:
                before = {one["name"]: one["epoch"] for one in self.cluster.client.agents()}
                done = subprocess.run(self.shell(line), cwd=home, env=env, capture_output=True, text=True)
                self.assertEqual(done.returncode, 0, f"{line}\n{done.stderr}")
            if "kill" in line or "subscribe" in line:
                deaths += "kill" in line
                self.goes_on()
            if line.startswith("docker kill"):
                self.assertGreater(self.cluster.client.agent("desk-analyst")["epoch"], before["desk-analyst"])
        self.assertEqual(deaths, 2)
