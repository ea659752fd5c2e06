"""How many waiting messages an agent with `state` takes at once, so that they share a checkpoint."""

from __future__ import annotations

# The handlers that start within this time share a checkpoint.
SLICE_SECONDS = 0.01
MAX_MESSAGES = 100
# A crash can cost a message an attempt although its handler has not started. This is the default of `mailbox.max_attempts`.
MIN_ATTEMPTS = 5


def next_size(handled: int, seconds: float) -> int:
    """The size of the next batch, after the handlers of the last one took `seconds` for `handled` messages.

    It at most doubles, so only a backlog of quick messages leads to a large batch.
    """
    fitting = SLICE_SECONDS * handled / seconds if seconds > 0 else MAX_MESSAGES
    return max(1, min(int(fitting), 2 * handled, MAX_MESSAGES))
