"""The spec's `retry`: when a failed message is delivered again, and for how long."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass

from ._policy import check_keys, invalid

DAY = 86400


@dataclass(frozen=True)
class Retry:
    first_delay_seconds: int = 1
    max_delay_seconds: int = 300
    timer_seconds: int = 86400
    message_seconds: int = 0

    @classmethod
    def of(cls, spec: Mapping[str, int]) -> Retry:
        check_keys(spec, list(asdict(cls())), "retry")
        if not all(isinstance(value, int) and value >= 0 for value in spec.values()):
            raise invalid("the fields of `retry` must be whole numbers, and not negative")
        retry = cls(**spec)
        if not 1 <= retry.first_delay_seconds <= retry.max_delay_seconds <= DAY:
            raise invalid(f"`retry.first_delay_seconds` must be between 1 and `retry.max_delay_seconds`, which is at most {DAY}")
        if max(retry.timer_seconds, retry.message_seconds) > 7 * DAY:
            raise invalid(f"`retry.timer_seconds` and `retry.message_seconds` must be at most {7 * DAY}")
        return retry

    def delay_seconds(self, attempts: int) -> int:
        return min(self.first_delay_seconds << min(attempts - 1, 32), self.max_delay_seconds)

    def window_seconds(self, is_firing: bool) -> int:
        return self.timer_seconds if is_firing else self.message_seconds
