"""Waits for a restore, and downloads a file of a save."""

from __future__ import annotations

import os
import secrets
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from ._connect import File
from ._deploy import STALLS
from ._errors import RolloutFailed, Unavailable
from ._http import BROKEN, Call, Transport
from ._threads import abortable, pause
from ._wait import MIN_SETTLE_SECONDS

# The manager reads a save's whole list of files before it responds.
READ_SECONDS = 150


class Restore:
    """Follows an accepted restore, by the same rules as `quorate agent restore`."""

    def __init__(self, accepted: Mapping[str, Any]) -> None:
        self._revision: int = accepted["revision"]
        self._save: Mapping[str, Any] = accepted["save"]
        self._running_since: dict[tuple[int, int], float] = {}

    def restarts(self, agent: Mapping[str, Any]) -> bool:
        """Whether the replica is meant to run. Any other is restored at its next start."""
        spec = agent["spec"]
        return bool(agent["desired"] == "running" and spec["kind"] != "job" and self._save["replica"] <= spec["replicas"])

    def is_done(self, agent: Mapping[str, Any], now: float) -> bool:
        """Whether the replica runs again. Raises `RolloutFailed` if it will not."""
        name = f"{agent['name']}/{self._save['replica']}"
        if not self.restarts(agent):
            raise RolloutFailed("rollout_failed", f"{name} was stopped before it ran from the save")
        replica = agent["replicas"][self._save["replica"] - 1]
        if replica["epoch"] <= self._revision:
            return False
        if replica["state"] in ("failed", "crash_loop"):
            raise RolloutFailed("rollout_failed", f"{name} has failed after the restore: {replica['reason']}")
        if replica["state"] != "running":
            return bool(replica["state"] == "stopped" and (replica.get("sleeping") or replica["exit_code"] == 0))
        return now - self._running_since.setdefault((replica["epoch"], replica["restarts"]), now) >= MIN_SETTLE_SECONDS

    def replaced(self, saves: Sequence[Mapping[str, Any]]) -> int | None:
        """Confirms that the replica started from the save, and returns the version that this replaced."""
        copies = [at for at, save in enumerate(saves) if save["version"] > self._revision and "restored_from" in save]
        if not copies or saves[copies[-1]]["restored_from"] != self._save["version"]:
            why = "another change replaced the restore, or it was cancelled; see the agent's events"
            raise RolloutFailed("rollout_failed", f"the replica does not run from that save: {why}")
        return int(saves[copies[-1] - 1]["version"]) if copies[-1] else None


def download_file(transport: Transport, url: str, query: Mapping[str, object], to: File) -> int:
    """See `Client.download_file`."""
    partial, stalls = Path(f"{os.fspath(to)}.{secrets.token_hex(6)}.part"), 0
    try:
        with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            while True:
                offset = file.tell()
                with closing(transport.open(Call("GET", url, {**query, "offset": offset}, within=READ_SECONDS))) as wire:
                    version = int(wire.answer.headers["ETag"].strip('"'))
                    size = offset + int(wire.answer.headers["Content-Length"])
                    while file.tell() < size:
                        block = b""
                        # Only the network's errors are retried. Those of the disk reach the caller.
                        with suppress(*BROKEN), abortable(wire.socket):
                            block = wire.answer.read1(1 << 16)
                        if not block:
                            break
                        file.write(block)
                if file.tell() == size:
                    break
                # A resumed download must read the same save.
                query, stalls = {**query, "at": version}, 0 if file.tell() > offset else stalls + 1
                if stalls == STALLS:
                    raise Unavailable("stalled", "the download makes no progress; try again")
                pause(0.1 * stalls)
        partial.replace(to)
    finally:
        partial.unlink(missing_ok=True)
    return version
