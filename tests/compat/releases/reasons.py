"""The checks of cluster version 5: failures are stored as fields, whether a runner reports them as fields or as sentences."""

import json
from functools import partial
from pathlib import Path

import objects
from cluster import MANAGERS, RUNNERS, Cluster
from harness import Features, progress, require, until

# A state directory with more than 100 levels cannot be saved.
TOO_DEEP = "d/" * 101
CAUSE = "more than 100 directories deep"

# The output is not in the script literally, because a response also has the spec.
CRASH = "printf 'private-%s\\n' output >&2; exit 3"
OUTPUT = "private-output"


class Version5(Features):
    """Failures on both runners, from before and after `finalize`. One runner is still that of the old release at that time."""

    def __init__(self, cluster: Cluster, binary: Path) -> None:
        self._cluster = cluster
        self._cli = partial(cluster.cli, binary)
        self._unsaved: list[str] = []
        self._crashed: list[str] = []
        self._viewer = ""

    def _deploy(self, name: str, runner: str, script: str, **fields: object) -> None:
        spec = self._cluster.directory / f"{name}.json"
        common = {"name": name, "command": "/bin/sh", "args": ["-c", script], "constraints": f"runner={runner}"}
        spec.write_text(json.dumps(common | fields))
        self._cli("agent", "deploy", "-f", spec)

    def _add_failing_save(self, name: str, runner: str) -> None:
        script = f'mkdir -p "$QUORATE_STATE_DIR/{TOO_DEEP}"; exec sleep 100000'
        self._deploy(name, runner, script, checkpoint={"directory": True})
        until(f"the saves of agent {name} fail", lambda: CAUSE in json.dumps(self._cluster.get(f"agents/{name}")["replicas"]))
        self._unsaved.append(name)

    def _add_failures(self, when: str) -> None:
        for runner in RUNNERS:
            self._add_failing_save(f"failing-{when}-{runner}", runner)
            # Its last save fails too, which ties it to its container.
            tied = f"tied-{when}-{runner}"
            self._add_failing_save(tied, runner)
            self._cli("agent", "stop", tied)
            objects.wait_for_state(self._cluster, tied, "stopped")
            crashed = f"crashed-{when}-{runner}"
            self._deploy(crashed, runner, CRASH, restart="never")
            objects.wait_for_state(self._cluster, crashed, "failed")
            self._crashed.append(crashed)

    def prepare(self) -> None:
        self._add_failures("before")
        progress("  crashes and failed saves are stored as sentences")

    def use(self) -> None:
        self._add_failures("after")
        body = json.dumps({"name": "without-logs", "role": "viewer"}).encode()
        self._viewer = self._cluster.request(MANAGERS[0], "POST", "tokens", body, {"Content-Type": "application/json"})["token"]
        self.require_kept()
        progress("  crashes and failed saves have their fields, from old and new runners")

    def _has_save_failure(self, name: str, manager: int) -> object:
        return self._cluster.get(f"agents/{name}", manager)["replicas"][0].get("save_failure")

    def require_kept(self) -> None:
        for manager in MANAGERS:
            for name in self._unsaved:
                # A runner that was just replaced reports the failure again with its next attempt.
                until(f"manager {manager} has the failed save of agent {name}", partial(self._has_save_failure, name, manager))
            for name in self._crashed:
                shown = json.dumps(self._cluster.get(f"agents/{name}", manager))
                require(OUTPUT in shown, f"manager {manager} lost the output of agent {name}: {shown}")
                as_viewer = {"Authorization": f"Bearer {self._viewer}"}
                read = partial(self._cluster.request, manager, "GET", f"agents/{name}", headers=as_viewer)
                shown = json.dumps(until(f"a viewer can read agent {name}", read))
                require(OUTPUT not in shown, f"manager {manager} shows the output of agent {name} to a viewer: {shown}")
