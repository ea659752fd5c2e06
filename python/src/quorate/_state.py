"""An agent's state as JSON, with the messages that are in it and may still come again."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from ._errors import NotFound, QuorateError
from ._message import Message, payload_of

# One answer has no more messages than this. Older ones are those of processes that died just after they acknowledged.
REMEMBERED = 1000
# Replies that could not be sent yet, apart from the newest one. A checkpoint holds 64 MiB.
REPLY_BYTES = 8 << 20
# Replies of earlier processes. Most were sent, but a request that became a dead letter may be resent.
RESTORED_REPLY_BYTES = 16 << 10
# Stands for a reply that is no longer kept. If its request comes again, it is acknowledged without one.
DROPPED = {"dropped": True}


class Ledger:
    """What goes into a checkpoint, and what is in the last one.

    A process may die after a checkpoint and before the acknowledgement that follows it. So the checkpoint names the
    messages that are not acknowledged yet, with their replies. The next process answers those without handling them.
    """

    def __init__(self, state: dict[str, Any]) -> None:
        self._stable = self._saved = json.dumps(state)
        self._handled: dict[str, dict[str, Any]] = {}
        self._saved_keys: set[str] = set()

    def restore(self, checkpoint: bytes) -> None:
        """Goes on from a checkpoint. Keys that it lacks keep their first values."""
        saved = json.loads(checkpoint)
        self._stable = self._saved = json.dumps({**self.stable(), **saved["state"]})
        self._handled = saved["handled"]
        self._saved_keys = set(self._handled)

    def resend_replies(self, send: Callable[[int, dict[str, Any]], None]) -> None:
        """Sends the large or old replies of a restored checkpoint, so that later checkpoints can omit them."""
        for key in self._replies_beyond(RESTORED_REPLY_BYTES):
            try:
                send(int(key.partition(" ")[0]), self._handled[key])
                del self._handled[key]
            except NotFound:
                # The request was answered, or it is a dead letter. That may be resent, so the id stays.
                self._handled[key] = DROPPED
            except QuorateError:
                # The reply is sent when the request is delivered again.
                continue

    def stable(self) -> dict[str, Any]:
        """The state as the last handler that worked has left it."""
        return dict(json.loads(self._stable))

    def advance(self, state: dict[str, Any]) -> None:
        """Takes the state after a handler that has worked."""
        self._stable = json.dumps(state)

    def is_saved(self) -> bool:
        return self._stable == self._saved

    def has_saved_settled_messages(self) -> bool:
        """Whether the last checkpoint names messages that were acknowledged afterwards."""
        return not self._saved_keys <= self._handled.keys()

    def checkpoint(self) -> bytes:
        return f'{{"state": {self._stable}, "handled": {json.dumps(self._handled)}}}'.encode()

    def mark_saved(self) -> None:
        self._saved, self._saved_keys = self._stable, set(self._handled)

    def remember(self, message: Message, reply: dict[str, Any]) -> None:
        """Notes a message that was handled, with the field that carries its reply."""
        if reply:
            self._handled.update(dict.fromkeys(self._replies_beyond(REPLY_BYTES), DROPPED))
        self._handled[_key(message)] = reply
        if len(self._handled) > REMEMBERED:
            del self._handled[next(iter(self._handled))]

    def _replies_beyond(self, budget: int) -> list[str]:
        """The keys of the replies that do not fit into `budget` bytes. Newer replies take precedence."""
        beyond = []
        for key, reply in reversed(self._handled.items()):
            size = 0 if reply in ({}, DROPPED) else len(json.dumps(reply))
            if size > budget:
                beyond.append(key)
            else:
                budget -= size
        return beyond

    def knows(self, message: Message) -> bool:
        return _key(message) in self._handled

    def owes_reply(self, message: Message) -> bool:
        return message.kind == "request" and self._handled[_key(message)] != DROPPED

    def reply_to(self, message: Message) -> object:
        return payload_of(self._handled[_key(message)])

    def forget(self, message: Message) -> None:
        """It is acknowledged, and does not come again."""
        self._handled.pop(_key(message), None)


def _key(message: Message) -> str:
    # A sender may use an id again once the hub has forgotten it. That message has another number.
    return f"{message.number} {message.id}"
