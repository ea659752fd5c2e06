"""The committed states and timers of one agent's keys and of its replica."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from .._errors import QuotaExceeded
from ._policy import check_keys, invalid, unsupported
from ._timers import Timer

KEY_DEFAULTS = {"max_keys": 1_000_000, "max_timers": 1_000_000, "max_backlog": 1000}
UNSUPPORTED_LIMITS = ("max_bytes", "expire_seconds")
MAX_TIMERS_PER_OWNER = 1000

Owner = str | None
"""A key, or `None` for the replica."""


@dataclass(frozen=True)
class Record:
    version: int = 0
    updated_at: int = 0
    state: Any = None
    timers: dict[str, Timer] = field(default_factory=dict)


class Store:
    """The records of the agent `name`, and the fields `keyed` and `keys` of its spec."""

    def __init__(self, name: str = "", keyed: bool = False, limits: Mapping[str, int] | None = None) -> None:
        self.limits = {**KEY_DEFAULTS, **(limits or {})}
        check_keys(self.limits, [*KEY_DEFAULTS, *UNSUPPORTED_LIMITS], "keys")
        if self.limits.keys() & UNSUPPORTED_LIMITS:
            raise unsupported("`keys.max_bytes` and `keys.expire_seconds`")
        if min(self.limits.values()) < 1:
            raise invalid("each field of `keys` must be at least 1")
        self.name, self.keyed = name, keyed
        self.records: dict[Owner, Record] = {}

    def address(self, owner: Owner) -> str:
        return f"{self.name}/1" if owner is None else f"{self.name}@{owner}"

    def get(self, owner: Owner) -> Record:
        """The record of an owner, or an empty one. Raises `Invalid` for a key that this agent cannot have."""
        if owner is not None and not (isinstance(owner, str) and 1 <= len(owner.encode()) <= 256):
            raise invalid("a key must have 1 to 256 bytes")
        if owner is not None and not self.keyed:
            raise invalid(f"agent `{self.name}` has no keys: set `keyed = true` in its spec")
        return self.records.get(owner) or Record()

    def check_room(self, owner: Owner, timers: int = 0) -> None:
        """Checks the limits for a change after which the owner exists, and has this many timers."""
        added = timers - len(self.get(owner).timers)
        keys = len(self.records) - (None in self.records)
        if owner is not None and owner not in self.records and keys >= self.limits["max_keys"]:
            raise QuotaExceeded("quota_exceeded", f"agent `{self.name}` has reached `keys.max_keys`")
        if added > 0 and timers > MAX_TIMERS_PER_OWNER:
            raise QuotaExceeded("quota_exceeded", f"a key or a replica can have at most {MAX_TIMERS_PER_OWNER} timers")
        if added > 0 and added + sum(len(one.timers) for one in self.records.values()) > self.limits["max_timers"]:
            raise QuotaExceeded("quota_exceeded", f"agent `{self.name}` has reached `keys.max_timers`")
