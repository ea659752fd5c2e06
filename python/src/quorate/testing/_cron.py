"""Cron expressions: five fields or six with the seconds first, with `*`, lists, ranges, steps, names, and `@daily` and its like.

As in a cluster, a fixed time that a clock change skips occurs at the end of the gap, and one that is repeated occurs once.
An expression with `*` or a step in its seconds, minutes or hours follows the clock instead.
"""

from __future__ import annotations

import calendar
import re
from collections.abc import Sequence
from datetime import datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from ._policy import invalid, unsupported

MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
WEEKDAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
NICKNAMES = {
    "@YEARLY": "0 0 1 1 *",
    "@ANNUALLY": "0 0 1 1 *",
    "@MONTHLY": "0 0 1 * *",
    "@WEEKLY": "0 0 * * 0",
    "@DAILY": "0 0 * * *",
    "@HOURLY": "0 * * * *",
}
LEAP_YEAR = 2000
# Time zones and their changes are aligned to a quarter of an hour.
QUARTER = 900


def _zone(name: str) -> tzinfo:
    try:
        return timezone.utc if name == "UTC" else ZoneInfo(name)
    except (LookupError, ValueError, OSError):
        raise invalid(f"`{name}` is not a known time zone: use an IANA name such as `Europe/Berlin`, or `UTC`") from None


def _values(field: str, low: int, high: int, names: Sequence[str] = ()) -> set[int]:
    """Raises `ValueError` for an invalid field."""
    # Sunday is 7 at the end of a range.
    field = field.replace("-SUN", "-7") if names is WEEKDAYS else field
    for number, name in enumerate(names, low):
        field = field.replace(name, str(number))
    if re.fullmatch(r"[0-9*,/-]*[LW#+?][0-9*,/LW#-]*", field):
        raise unsupported("`L`, `W`, `#`, `+` and `?` in cron expressions")
    values: set[int] = set()
    # A step without a full range, such as `5/15` or `/15`, continues to the field's maximum.
    field = re.sub(r"(^|,)([0-9]*)/", lambda step: f"{step[1]}{step[2] or low}-{high}/", field)
    for part in field.split(","):
        match = re.fullmatch(r"([0-9]+)|(?:\*|([0-9]+)-([0-9]+))(?:/([0-9]+))?", part)
        if not match:
            raise ValueError(part)
        first, last = int(match[1] or match[2] or low), int(match[1] or match[3] or high)
        if not low <= first <= last <= high:
            raise ValueError(part)
        values.update(range(first, last + 1, int(match[4] or 1)))
    return values


class Cron:
    """An expression in a time zone."""

    def __init__(self, expression: str, zone: str) -> None:
        text = expression.strip().upper()
        fields = NICKNAMES.get(text, text).split()
        try:
            second, minute, hour, day, month, weekday = ["0", *fields] if len(fields) == 5 else fields
            self._seconds, self._minutes, self._hours = _values(second, 0, 59), _values(minute, 0, 59), _values(hour, 0, 23)
            self._days, self._months = _values(day, 1, 31), _values(month, 1, 12, MONTHS)
            self._weekdays = {one % 7 for one in _values(weekday, 0, 7, WEEKDAYS)}
        except ValueError:
            raise invalid(f"`{expression}` is not a valid cron expression: use five fields such as `30 9 * * MON-FRI`") from None
        self._zone = _zone(zone)
        self._either_day = day != "*" and weekday != "*"
        self._is_fixed = not set(second + minute + hour) & {"*", "/"}
        if not self._either_day and min(self._days) > max(calendar.monthrange(LEAP_YEAR, one)[1] for one in self._months):
            raise invalid(f"the cron expression `{expression}` matches no date")

    def after(self, millis: int) -> int:
        """The first occurrence after a time. Both are in milliseconds since the Unix epoch."""
        second = millis // 1000 + 1
        while True:
            local = datetime.fromtimestamp(second, self._zone)
            if not self._has_day(local):
                step = QUARTER
            elif self._is_fixed and second % QUARTER == 0 and self._was_skipped(second, local):
                return 1000 * second
            elif local.hour not in self._hours or (self._is_fixed and local.fold):
                step = QUARTER
            elif local.minute not in self._minutes:
                step = 60
            elif local.second not in self._seconds:
                step = 1
            else:
                return 1000 * second
            second += step - second % step

    def _has_day(self, local: datetime) -> bool:
        days = (local.day in self._days, local.isoweekday() % 7 in self._weekdays)
        return local.month in self._months and (any(days) if self._either_day else all(days))

    def _was_skipped(self, second: int, local: datetime) -> bool:
        """Whether the clocks have just jumped over an occurrence."""
        minute = timedelta(minutes=1)
        wall = datetime.fromtimestamp(second - 60, self._zone).replace(tzinfo=None) + minute
        while wall < local.replace(tzinfo=None):
            if wall.hour in self._hours and wall.minute in self._minutes:
                return True
            wall += minute
        return False
