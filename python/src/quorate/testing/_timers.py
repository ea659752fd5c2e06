"""Durable timers and their schedules. Times are in milliseconds since the Unix epoch."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

from .._http import encode
from ._cron import Cron
from ._policy import check, invalid

MAX_SECONDS = 36_525 * 24 * 3600
YEAR_3000 = 32_503_680_000_000
MAX_PAYLOAD_BYTES = 4 << 10
MAX_COUNTED = 100
SKIP_AFTER_MILLIS = 60_000
START_FIELDS = {"at", "after_seconds"}


def check_timer_name(name: object) -> None:
    if not isinstance(name, str) or not 1 <= len(name.encode()) <= 128 or not all(one >= " " and one != "\x7f" for one in name):
        raise invalid("a timer's name must have 1 to 128 bytes, and no control characters")


def _check_spec(spec: dict[str, Any]) -> None:
    check_timer_name(spec.get("name"))
    times = spec.keys() & {*START_FIELDS, "every_seconds", "cron"}
    if not times:
        raise invalid("a timer needs `at`, `after_seconds`, `every_seconds` or `cron`")
    if START_FIELDS <= times or ("cron" in times and len(times) > 1):
        raise invalid(f"a timer cannot combine {' and '.join(sorted(times))}")
    if "timezone" in spec and "cron" not in spec:
        raise invalid("`timezone` applies only to a timer with `cron`")
    for field, low, high in (("at", 0, YEAR_3000 - 1), ("after_seconds", 0, MAX_SECONDS), ("every_seconds", 1, MAX_SECONDS)):
        if not isinstance(value := spec.get(field, low), (int, float)) or not low <= value <= high:
            raise invalid(f"`{field}` must be between {low} and {high}")
    check(spec.get("missed", "merge"), "merge|skip|all", "a policy for missed firings: use merge, skip or all")
    if len(encode(spec.get("json"))) > MAX_PAYLOAD_BYTES:
        raise invalid("a timer's `json` is limited to 4 KiB: keep larger data in the state")


@dataclass(frozen=True)
class Occurrence:
    due: int | None
    """The time of the firing to deliver; `None` if it is skipped."""
    missed: int
    next: int | None


class Timer:
    """A timer that a commit sets at the time `now`."""

    def __init__(self, spec: dict[str, Any], now: int) -> None:
        _check_spec(spec)
        self.spec = {"missed": "merge", **({"timezone": "UTC"} if "cron" in spec else {}), **spec}
        self._cron = Cron(spec["cron"], self.spec["timezone"]) if "cron" in spec else None
        self._period = math.ceil(1000 * spec.get("every_seconds", 0))
        self.repeats = bool(self._cron or self._period)
        if "after_seconds" in spec:
            self.due: int = now + math.ceil(1000 * spec["after_seconds"])
        else:
            self.due = spec["at"] if "at" in spec else self._after(now)
        self.wake = self.due
        """The time of the next attempt to fire, which is after `due` if the mailbox was full."""
        self.unreported = 0

    def continues(self, old: Timer) -> bool:
        """Whether this is a repeating timer that is set again without a change."""
        return self.spec == {field: value for field, value in old.spec.items() if field not in START_FIELDS}

    def view(self) -> dict[str, Any]:
        fields = {field: self.spec.get(field) for field in ("name", "cron", "timezone", "missed")}
        return {**fields, "due": self.due, "every_seconds": self._period / 1000 or None}

    def occurrence(self, now: int) -> Occurrence:
        """Evaluates a timer that is due."""
        latest, missed = self.due, 0
        if self.spec["missed"] != "all" and self._period:
            missed = (now - latest) // self._period
            latest += missed * self._period
        elif self.spec["missed"] != "all" and self._cron:
            while (following := self._after(latest)) <= now:
                latest, missed = following, min(missed + 1, MAX_COUNTED)
        is_skipped = self.spec["missed"] == "skip" and now - latest > SKIP_AFTER_MILLIS
        return Occurrence(None if is_skipped else latest, missed + is_skipped, self._after(latest) if self.repeats else None)

    def _after(self, time: int) -> int:
        return self._cron.after(time) if self._cron else time + self._period
