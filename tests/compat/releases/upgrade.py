"""Upgrades a cluster of the last release under load, goes back, goes forward again, and finalizes.

Each manager opens the log and the snapshot that the other version wrote. The first one of a round also stays down until the
others have purged the entries that it lacks, so that it needs a snapshot from a leader of the other version.
"""

import json
import signal
from pathlib import Path

import builds
import features
import objects
from cluster import MANAGERS, RUNNERS, Cluster, temporary_cluster
from harness import HERE, Failure, Features, progress, require, until
from load import Load

# The cluster version of the release. New managers raise an earlier one to it by themselves.
RELEASED_VERSION = 4
# The cluster version of the new binary.
NEW_VERSION = max(features.FEATURES)
# Its backup has the version before the released one.
UNFINALIZED = HERE.parent / "fixtures" / "e5fdf7b7"

SNAPSHOT_EVERY = 100
# Managers purge their logs only in batches of this many entries: `purge_batch_size` in `src/consensus/start.rs`.
PURGE_BATCH = 1024
MANAGER_SETTINGS = [f"raft.snapshot_every={SNAPSHOT_EVERY}", "raft.keep_logs=1", "logs.level=info,openraft=info"]

# openraft logs this when a follower installs a snapshot. Managers have no metric or event for it.
SNAPSHOT_INSTALLED = b"install_full_snapshot"


class Upgrade:
    """A cluster under load, and what must stay the same in it."""

    def __init__(self, cluster: Cluster, old: Path) -> None:
        self.cluster = cluster
        self.load = Load(cluster)
        self._old = old
        self._starts = cluster.directory / "starts"
        self._deploy_witnesses()
        self._agents = [agent["name"] for agent in cluster.items("agents")]
        self._unused = {version: create(cluster, old) for version, create in features.FEATURES.items()}
        self._used: list[Features] = []
        self._use_features()
        self._before = self._observe()

    def _use_features(self) -> None:
        """Uses the features that the cluster's version has newly enabled, and prepares those of the next version."""
        current = self.cluster.version()
        for version in sorted(self._unused):
            if version <= current:
                self._used.append(self._unused.pop(version))
                self._used[-1].use()
        if current + 1 in self._unused:
            self._unused[current + 1].prepare()

    def _deploy_witnesses(self) -> None:
        """Deploys an agent on each runner that records every start of its process, independently of the managers."""
        self._starts.mkdir()
        self._starts.chmod(0o777)
        for runner in RUNNERS:
            script = f'echo $$ >> "{self._starts}/{runner}"; exec sleep 100000'
            options = ["--name", f"on-{runner}", "--constraints", f"runner={runner}", "--wait"]
            self.cluster.cli(self._old, "agent", "deploy", *options, "--", "/bin/sh", "-c", script)
        until("each agent has recorded its start", lambda: all((self._starts / one).stat().st_size for one in RUNNERS))

    def _observe(self) -> dict[str, object]:
        seen: dict[str, object] = {}
        for name in self._agents:
            agent = self.cluster.get(f"agents/{name}")
            placed = [one for one in agent["replicas"] if one["placement"]]
            fields = ("placement", "container", "epoch", "generation", "restarts", "state")
            seen[f"the replicas of agent {name}"] = [{field: one[field] for field in fields} for one in placed]
        for runner in RUNNERS:
            pids = (self._starts / runner).read_text().split()
            seen[f"the processes of agent on-{runner}"] = {pid: Path("/proc", pid).exists() for pid in pids}
        seen["the checkpoint of agent paused"] = self.cluster.cli(self._old, "agent", "checkpoint", "get", "paused")
        seen["the secrets"] = [(one["name"], one["version"]) for one in self.cluster.items("secrets")]
        seen["the key cart@alice"] = self.cluster.get("agents/cart/state?key=alice")
        tokens = self.cluster.items("tokens")
        seen["the caller token"] = [(one["id"], one["scope"]) for one in tokens if one["name"] == "for-callers"]
        seen["the waiting messages"] = {
            one["address"]: one["waiting"] for one in self.cluster.items("hub/mailboxes") if one["waiting"]
        }
        return seen

    def verify(self) -> None:
        self.cluster.require_alive()
        self.load.verify()
        for used in self._used:
            used.require_kept()
        for what, now in self._observe().items():
            require(now == self._before[what], f"{what} changed from {self._before[what]} to {now}")

    def _make_leader(self, manager: int) -> None:
        def leads() -> bool:
            # The managers that join a restored cluster get new ids.
            status = self.cluster.request(manager, "GET", "cluster/status")
            if status["leader"] == status["answered_by"]:
                return True
            self.cluster.cli(self._old, "cluster", "transfer", "--to", str(status["answered_by"]))
            return False

        until(f"manager {manager} leads", leads)

    def _newest_snapshot(self, manager: int) -> int:
        files = (self.cluster.managers[manager].data / "snapshots").glob("snapshot-*")
        return max((int(file.name.removeprefix("snapshot-")) for file in files), default=0)

    def _outrun(self, stopped: int) -> None:
        """Waits until the other managers have purged entries that the stopped one lacks."""
        others = [other for other in MANAGERS if other != stopped]
        beyond = self.cluster.get("cluster/status", others[0])["revision"] + PURGE_BATCH + 2 * SNAPSHOT_EVERY
        self.load.wait_for_more(PURGE_BATCH)
        until("the other managers have newer snapshots", lambda: min(map(self._newest_snapshot, others)) > beyond)

    def replace_manager(self, manager: int, binary: Path) -> None:
        """The next manager becomes the leader. So within a round, every manager but the first is stopped while it leads."""
        process, leader = self.cluster.managers[manager], manager % len(MANAGERS) + 1
        code = process.stop()
        require(code == 0, f"{process.name} exited with code {code} on SIGTERM; see {process.log}")
        self._make_leader(leader)
        self.load.wait_for_more(20)
        if manager == MANAGERS[0]:
            self._outrun(manager)

        logged = process.log.stat().st_size
        process.start(binary)
        self.cluster.wait_healthy()
        installed = SNAPSHOT_INSTALLED in process.log.read_bytes()[logged:]
        require(installed or manager != MANAGERS[0], f"{process.name} caught up without logging a snapshot; see {process.log}")
        progress(f"  {process.name} runs {binary.name}, and caught up through {'a snapshot' if installed else 'the log'}")

    def replace_runner(self, runner: str, binary: Path) -> None:
        process = self.cluster.runners[runner]
        process.install(binary)
        process.send(signal.SIGUSR2)
        until(f"{runner} runs {binary.name}", lambda: process.runs(binary))
        exec_in_agent = ("agent", "exec", f"on-{runner}", "--", "/bin/echo", "reached")
        until(f"{runner} has taken over its agent", lambda: "reached" in self.cluster.cli(self._old, *exec_in_agent))
        self.cluster.cli(self._old, "agent", "run", "--rm", "--constraints", f"runner={runner}", "--", "/bin/true")
        progress(f"  {runner} runs {binary.name}, and has started a job")

    def replace_managers(self, binary: Path) -> None:
        for manager in MANAGERS:
            self.replace_manager(manager, binary)
            self.load.wait_for_more(20)
            self.verify()

    def await_released_version(self) -> None:
        """Nobody runs `cluster finalize` for this version, and the managers must not go beyond it."""
        until(f"the cluster has version {RELEASED_VERSION}", lambda: self.cluster.version() == RELEASED_VERSION)
        if RELEASED_VERSION in self._unused:
            progress(f"  the managers have raised the cluster version to {RELEASED_VERSION}")
            self._use_features()

    def _spoken_version(self) -> int | None:
        spoken = {manager["version"] for manager in self.cluster.get("cluster/status")["managers"]}
        return spoken.pop() if len(spoken) == 1 else None

    def finalize(self, new: Path) -> None:
        """Finalizes, and uses the features that this enables."""
        spoken = until("the managers speak one version", self._spoken_version)
        require(spoken == NEW_VERSION, f"the managers speak version {spoken}, but features.FEATURES ends at {NEW_VERSION}")
        require(self.cluster.version() == RELEASED_VERSION, "the cluster version has changed before `cluster finalize`")
        # A released manager would reject every other change of the settings while it finds this one stored.
        try:
            self.cluster.cli(new, "cluster", "settings", "rebalance.every=1m")
        except Failure as failure:
            require("cluster finalize" in str(failure), f"a new setting is refused for another reason: {failure}")
        else:
            raise Failure("a setting that the release does not know was stored before `cluster finalize`")
        answer = json.loads(until("the cluster is finalized", lambda: self.cluster.cli(new, "cluster", "finalize", "-o", "json")))
        require(answer["version"] == spoken, f"the cluster has version {answer['version']}, but its managers speak {spoken}")
        progress(f"  the cluster version was {answer['before']}, and is {answer['version']}")
        objects.apply(self.cluster, new)
        self._use_features()


def upgrade(cluster: Cluster, old: Path, new: Path) -> None:
    """The managers are first upgraded while all runners are old. The last runner stays old until after `finalize`."""
    objects.populate(cluster, old)
    steps = Upgrade(cluster, old)
    first, last = RUNNERS
    with steps.load.running():
        steps.load.wait_for_more(2 * SNAPSHOT_EVERY)
        progress("upgrading")
        steps.replace_managers(new)
        steps.await_released_version()
        steps.replace_runner(first, new)
        steps.verify()
        progress("going back")
        steps.replace_managers(old)
        steps.replace_runner(first, old)
        progress("upgrading again")
        steps.replace_runner(first, new)
        steps.replace_managers(new)
        progress("finalizing")
        steps.finalize(new)
        steps.replace_managers(new)
        steps.replace_runner(last, new)
    steps.verify()
    progress(f"all {len(steps.load.acknowledged)} acknowledged writes are on every manager, and no agent was restarted")


def run(new: Path) -> None:
    old = builds.binary()
    with temporary_cluster() as cluster:
        progress(f"starting a cluster of {builds.RELEASE}")
        old = cluster.add_binary(builds.RELEASE, old)
        cluster.start(old, MANAGER_SETTINGS)
        upgrade(cluster, old, cluster.add_binary("new", new))


def run_unfinalized(new: Path) -> None:
    old = builds.binary()
    with temporary_cluster() as cluster:
        progress(f"restoring a cluster of {UNFINALIZED.name} with {builds.RELEASE}")
        old = cluster.add_binary(builds.RELEASE, old)
        cluster.restore(old, UNFINALIZED, MANAGER_SETTINGS)
        require(cluster.version() == RELEASED_VERSION - 1, f"the restored cluster has version {cluster.version()}")
        upgrade(cluster, old, cluster.add_binary("new", new))
