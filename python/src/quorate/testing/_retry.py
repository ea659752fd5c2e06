"""The spec's `retry`: when a failed message is delivered again, and for how long."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from ._policy import check_keys, invalid

DAY = 86400


@dataclass(frozen=True)
class Retry:
    first_delay_seconds: int = 1
    max_delay_seconds: int = 300
    timer_seconds: int = 86400
    message_seconds: int = 900
    ordered_seconds: int | None = None
    request_seconds: int | None = None

    @classmethod
    def of(cls, spec: Mapping[str, int]) -> Retry:
        check_keys(spec, list(asdict(cls())), "retry")
        if not all(isinstance(value, int) and value >= 0 for value in spec.values()):
            raise invalid("the fields of `retry` must be whole numbers, and not negative")
        has_own_time = spec.get("message_seconds", STANDARD.message_seconds) != STANDARD.message_seconds
        retry = cls(**spec) if has_own_time else replace(STANDARD, **spec)
        if not 1 <= retry.first_delay_seconds <= retry.max_delay_seconds <= DAY:
            raise invalid(f"`retry.first_delay_seconds` must be between 1 and `retry.max_delay_seconds`, which is at most {DAY}")
        if max(retry.timer_seconds, retry.message_seconds, retry.ordered_seconds or 0, retry.request_seconds or 0) > 7 * DAY:
            raise invalid(f"the times in `retry` must be at most {7 * DAY}")
        return retry

    def delay_seconds(self, attempts: int) -> int:
        return min(self.first_delay_seconds << min(attempts - 1, 32), self.max_delay_seconds)

    def has_time(self, message: Mapping[str, Any], age: float, attempts: int) -> bool:
        """Whether a message that became due `age` seconds ago is still retried."""
        if "timer" in message:
            return age < self.timer_seconds
        if (self.ordered_seconds, self.request_seconds) != (None, None):
            # A message that has waited still gets all of its attempts.
            age = min(age, sum(map(self.delay_seconds, range(1, attempts))))
        if message["kind"] == "request" and self.request_seconds is not None:
            return age < self.request_seconds
        window = self.ordered_seconds if "key" in message and self.ordered_seconds is not None else self.message_seconds
        return age < window

    def fields(self) -> dict[str, int]:
        return {name: value for name, value in asdict(self).items() if value is not None}


STANDARD = Retry(ordered_seconds=DAY, request_seconds=0)
"""The schedule of an agent or an inbox that sets neither `retry` nor a lower `mailbox.max_attempts`."""
