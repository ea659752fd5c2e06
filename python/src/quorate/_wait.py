"""Decides when a deployment is done, by the same rules as `quorate agent deploy --wait`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ._errors import RolloutFailed

DEFAULT_SETTLE_SECONDS = 5

# A replica that crashes at once is running for a moment, too.
MIN_SETTLE_SECONDS = 1

# A pool needs a moment to notice that it has to make room.
BLOCKED_SECONDS = 3

# A change of these fields restarts nothing, so it does not undo a deployment.
POLICIES = {
    *("labels", "replicas", "strategy", "affinity", "spread", "priority", "preemptible", "restart", "stop_signal"),
    *("stop_grace_seconds", "update", "checkpoint", "handover", "rebalance", "subscribe", "allow", "mailbox"),
    *("keys", "schedule", "sleep_after_seconds", "autoscale", "drain_seconds", "retry", "at_most_once"),
}


def _process(spec: Mapping[str, Any]) -> dict[str, Any]:
    return {field: value for field, value in spec.items() if field not in POLICIES}


class Deployment:
    """Follows the change that gave an agent `spec` at revision `change`."""

    def __init__(self, change: int, agent_id: str, spec: Mapping[str, Any], pool_grows: Callable[[], bool]) -> None:
        self._pool_grows = pool_grows
        self._blocked_since: float | None = None
        self._change = change
        self._id = agent_id
        self._spec = _process(spec)
        self._running_since: dict[tuple[int, int, int], float] = {}

    def is_done(self, agent: Mapping[str, Any], now: float) -> bool:
        """Whether the change is done. Raises `RolloutFailed` when it has failed or was undone."""
        name, rollout = agent["name"], agent["rollout"] or {"state": "done", "began": 0}
        if rollout["state"] == "paused" or (rollout["state"] in ("reverting", "reverted") and rollout["began"] > self._change):
            raise _failed(f"the update of agent {name} has failed: {rollout['reason']}")
        if agent["desired"] != "running":
            raise _failed(f"agent {name} is {agent['desired']}, so it will not run")
        if agent["id"] != self._id or _process(agent["spec"]) != self._spec:
            raise _failed(f"agent {name} was updated again before this change completed")
        if self._stays_blocked(agent, rollout, now):
            raise _failed(f"the update of agent {name} is blocked: {rollout['obstacle']}")
        if rollout["state"] in ("rolling", "reverting"):
            return False
        if agent["state"] in ("failed", "crash_loop"):
            raise _failed(f"agent {name} has failed: {agent['reason']}")
        if self._spec["kind"] == "job":
            return all(replica["state"] == "stopped" for replica in agent["replicas"])
        # A roll-out has already waited for its replicas to settle.
        settled = rollout["began"] >= self._change
        ready = [self._is_ready(agent, replica, settled, now) for replica in agent["replicas"]]
        return all(ready)

    def _stays_blocked(self, agent: Mapping[str, Any], rollout: Mapping[str, Any], now: float) -> bool:
        frees_room = any(replica["state"] == "stopping" for replica in agent["replicas"])
        if not rollout.get("obstacle") or frees_room or self._pool_grows():
            self._blocked_since = None
            return False
        if self._blocked_since is None:
            self._blocked_since = now
        return now - self._blocked_since >= BLOCKED_SECONDS

    def _is_ready(self, agent: Mapping[str, Any], replica: Mapping[str, Any], settled: bool, now: float) -> bool:
        ordinal, restarts = replica["ordinal"], replica["restarts"]
        is_new = not settled and replica["epoch"] >= self._change
        if is_new and restarts > 0:
            raise _failed(f"agent {agent['name']} has failed: replica {ordinal} was restarted: {replica['reason']}")
        if replica["state"] != "running":
            return bool(replica["state"] == "stopped")
        since = self._running_since.setdefault((ordinal, replica["epoch"], restarts), now)
        settle: int = (agent["spec"]["update"] or {}).get("settle_seconds", DEFAULT_SETTLE_SECONDS)
        return now - since >= max(settle if is_new or restarts > 0 else 0, MIN_SETTLE_SECONDS)


def _failed(detail: str) -> RolloutFailed:
    return RolloutFailed("rollout_failed", detail)
