"""An agent's state as JSON, with the messages that are in it and may still come again."""

from __future__ import annotations

import json
from typing import Any

from ._message import Message, payload_of

# One answer has no more messages than this. Older ones are those of processes that died just after they acknowledged.
REMEMBERED = 1000


class Ledger:
    """What goes into a checkpoint, and what is in the last one.

    A process may die after a checkpoint and before the acknowledgement that follows it. So the checkpoint names the
    messages that are not acknowledged yet, with their replies. The next process answers those without handling them.
    """

    def __init__(self, state: dict[str, Any]) -> None:
        self._stable = self._saved = json.dumps(state)
        self._handled: dict[str, dict[str, Any]] = {}

    def restore(self, checkpoint: bytes) -> None:
        """Goes on from a checkpoint. Keys that it lacks keep their first values."""
        saved = json.loads(checkpoint)
        self._stable = self._saved = json.dumps({**self.stable(), **saved["state"]})
        self._handled = saved["handled"]

    def stable(self) -> dict[str, Any]:
        """The state as the last handler that worked has left it."""
        return dict(json.loads(self._stable))

    def advance(self, state: dict[str, Any]) -> None:
        """Takes the state after a handler that has worked."""
        self._stable = json.dumps(state)

    def is_saved(self) -> bool:
        return self._stable == self._saved

    def checkpoint(self) -> bytes:
        return f'{{"state": {self._stable}, "handled": {json.dumps(self._handled)}}}'.encode()

    def mark_saved(self) -> None:
        self._saved = self._stable

    def remember(self, message: Message, reply: dict[str, Any]) -> None:
        """Notes a message that was handled, with the field that carries its reply."""
        self._handled[_key(message)] = reply
        if len(self._handled) > REMEMBERED:
            del self._handled[next(iter(self._handled))]

    def knows(self, message: Message) -> bool:
        return _key(message) in self._handled

    def reply_to(self, message: Message) -> object:
        return payload_of(self._handled[_key(message)])

    def forget(self, message: Message) -> None:
        """It is acknowledged, and does not come again."""
        self._handled.pop(_key(message), None)


def _key(message: Message) -> str:
    # A sender may use an id again once the hub has forgotten it. That message has another number.
    return f"{message.number} {message.id}"
