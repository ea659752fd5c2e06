"""How many waiting messages an agent with `state` takes at once, so that they share a checkpoint."""

from __future__ import annotations

# The time for which handlers may run before their changes are saved. A crash repeats about this much work.
SLICE_SECONDS = 0.01
MAX_MESSAGES = 100


def next_size(handled: int, seconds: float) -> int:
    """The size of the next batch, after the handlers of the last one took `seconds` for `handled` messages.

    It at most doubles, so only a backlog of quick messages leads to a large batch.
    """
    fitting = SLICE_SECONDS * handled / seconds if seconds > 0 else MAX_MESSAGES
    return max(1, min(int(fitting), 2 * handled, MAX_MESSAGES))
