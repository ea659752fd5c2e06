"""Commits and durable timers, as docs/reference/keys.md describes them."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from ._http import encode
from ._message import UNIX_EPOCH, time_of

if TYPE_CHECKING:
    from typing_extensions import Unpack

Missed = Literal["merge", "skip", "all"]


class Keep(Enum):
    """The default of `state` in a commit, because `None` is a state too."""

    STATE = "keep"


class Schedule(TypedDict, total=False):
    """The times at which a timer fires. A plain number is in seconds."""

    at: datetime
    """The first firing. It must have a time zone."""
    after: float | timedelta
    """The delay from the commit to the first firing."""
    every: float | timedelta
    """The period, which is at least one second."""
    cron: str
    """Five fields, or six with the seconds first."""
    timezone: str
    """The IANA time zone of `cron`. The default is UTC."""
    missed: Missed
    """Whether firings that could not happen on time become one (the default), are skipped, or are all delivered."""


class Timer:
    """A timer for a commit to set. It replaces the timer with the same name. Each firing carries the JSON `payload`."""

    def __init__(self, name: str, payload: object = None, **schedule: Unpack[Schedule]) -> None:
        if unknown := schedule.keys() - Schedule.__annotations__.keys():
            raise TypeError(f"a timer has no option `{min(unknown)}`: use {', '.join(Schedule.__annotations__)}")
        given = {"name": name, "json": payload, **schedule}
        fields: dict[str, Any] = {field: value for field, value in given.items() if value is not None}
        if "at" in fields:
            fields["at"] = _millis(fields["at"])
        for field in fields.keys() & {"after", "every"}:
            span = fields.pop(field)
            fields[f"{field}_seconds"] = span.total_seconds() if isinstance(span, timedelta) else span
        self.name, self.json = name, encode(fields)


def _millis(at: object) -> int:
    """Rounds up, so that a timer is never early."""
    if not isinstance(at, datetime) or at.utcoffset() is None:
        raise TypeError("`at` must be a datetime with a time zone, such as `datetime.now(timezone.utc)`")
    return max(0, math.ceil((at - UNIX_EPOCH) / timedelta(milliseconds=1)))


@dataclass(frozen=True)
class Committed:
    """The response to a commit."""

    id: str
    version: int
    """The state's version after the commit, or 0 after a deletion."""
    repeated: bool
    """Whether a commit with this id was accepted before. If so, this one had no further effect."""


@dataclass(frozen=True)
class StoredTimer:
    """A timer that is set."""

    due: datetime | None
    """The next firing."""
    every_seconds: float | None
    cron: str | None
    timezone: str | None
    missed: Missed


@dataclass(frozen=True)
class StoredState:
    """The committed state and timers of a key or a replica."""

    version: int
    """The value to pass as `if_version`. It is 0 before the first commit."""
    state: Any
    """The JSON, or `None` if there is none."""
    timers: Mapping[str, StoredTimer]
    """The timers by name."""

    @classmethod
    def of(cls, view: Mapping[str, Any]) -> StoredState:
        timers = {
            one["name"]: StoredTimer(
                one["due"] and time_of(one["due"]), one["every_seconds"], one["cron"], one["timezone"], one["missed"]
            )
            for one in view["timers"]
        }
        return cls(view["version"], view["state"], timers)
