"""The calls of the hub, which agents and operators make alike."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from ._errors import NoReply, OutcomeUnknown, QuorateError, RequestFailed, Unavailable, error_of, passes
from ._http import JSON, Backoff, Call, Transport, segment
from ._message import Accepted, Message, Options, Outgoing, from_json, trace_to_send
from ._namespace import Prefix

if TYPE_CHECKING:
    from typing_extensions import Unpack

BATCH_MESSAGES, BATCH_BYTES = 1000, 4 << 20

# A reply is kept for 30 seconds. So long a round, and the time to notice a dead manager, must fit in.
ROUND_SECONDS = 15


class Sender:
    """Sends messages. Each durable one is repeated under its id until somebody has decided it."""

    _prefix = Prefix()

    def __init__(self, transport: Transport, hub: str, inbox: str | None = None) -> None:
        self._transport, self._hub, self._inbox = transport, hub, inbox

    def _require_confined(self, what: str) -> None:
        """Rejects a call that would change other namespaces too. The managers confine a token that has only this one."""
        namespace = self._prefix.namespace
        if namespace and self._transport.call(Call("GET", "/api/v1/sign-in")).json().get("namespaces") != [namespace]:
            raise ValueError(f'{what} is not limited to namespace {namespace}: use a client with `namespace=""`')

    def _destination(self, to: str) -> str:
        if not self._prefix.namespace:
            return to
        if to == "all" or to.startswith("container:"):
            self._require_confined(f"a message to `{to}`")
        return self._prefix.address(to)

    def send(self, to: str, payload: object = None, **options: Unpack[Options]) -> Accepted:
        """Sends a `str`, `bytes` or JSON to an address, such as `x`, `x/2` or `topic:market.eur`."""
        message = Outgoing(self._destination(to), payload, **options)
        return from_json(Accepted, self._post("send", message.json, message.transient))

    def batch(self, messages: Iterable[Outgoing]) -> list[Accepted]:
        """Sends any number of messages in their order. An error has those that went before it in `accepted`."""
        waiting = [message._addressed(self._destination) for message in messages]
        backoff = Backoff(self._transport.patience)
        accepted: list[Accepted] = []
        # The messages before this index were in a call with an unknown outcome.
        in_doubt = 0
        try:
            while piece := _fitting(waiting[len(accepted) : len(accepted) + BATCH_MESSAGES]):
                transient = any(message.transient for message in piece)
                answer = self._post("batch", b'{"messages":[%b]}' % b",".join(one.json for one in piece), transient)
                end = len(accepted) + len(piece)
                accepted += [from_json(Accepted, one) for one in answer["accepted"]]
                if answer["refusal"]:
                    refusal = error_of(answer["refusal"])
                    in_doubt = end if isinstance(refusal, OutcomeUnknown) else in_doubt
                    if not passes(refusal) or transient and isinstance(refusal, OutcomeUnknown) or not backoff.wait():
                        raise refusal
        except QuorateError as error:
            error.accepted = accepted
            if isinstance(error, Unavailable) and len(accepted) < in_doubt:
                unknown = OutcomeUnknown("outcome_unknown", f"more messages may have been accepted: {error.detail}")
                unknown.accepted = accepted
                raise unknown from error
            raise
        return accepted

    def request(self, to: str, payload: object = None, *, timeout: float = 30, **options: Unpack[Options]) -> Message:
        """Sends a request, and gives its first reply. Raises `NoReply` after `timeout` seconds.

        A durable one may wait for an hour, which is how long its id is kept, and a transient one for a minute.
        If it becomes a dead letter, `RequestFailed` or `RequestRejected` is raised at once.
        """
        if not 0 < timeout <= (60 if options.get("transient") else 3600):
            raise ValueError("`timeout` must be greater than 0 and at most 3600 seconds, or 60 for a transient request")
        options.setdefault("ttl_seconds", math.ceil(timeout))
        message, deadline = Outgoing(self._destination(to), payload, **options), self._transport.now() + timeout
        is_accepted = False
        while True:
            left = max(1, math.ceil(round(deadline - self._transport.now(), 6)))
            seconds = left if message.transient else min(left, ROUND_SECONDS)
            try:
                return Message.of(self._post("request", message.json, message.transient, seconds))
            except NoReply as error:
                if seconds == left or isinstance(error, RequestFailed):
                    raise
                is_accepted = True
            except Unavailable as error:
                if is_accepted:
                    raise OutcomeUnknown("outcome_unknown", f"the request was already accepted: {error.detail}") from error
                raise

    def _post(self, verb: str, body: bytes, transient: bool, timeout: int | None = None) -> Any:
        query = {"inbox": self._inbox, "timeout": timeout}
        call = Call("POST", self._hub + verb, query, body, JSON, waits=timeout or 0, repeatable=not transient)
        return self._transport.call(call).json()


def _fitting(messages: list[Outgoing]) -> list[Outgoing]:
    """The first ones that go with one call, and one at least."""
    size = 0
    for count, message in enumerate(messages):
        size += len(message.json)
        if count and size > BATCH_BYTES:
            return messages[:count]
    return messages


class Mailbox(Sender):
    """Takes the messages of an agent or an inbox, and settles them."""

    def __init__(self, transport: Transport, hub: str, inbox: str | None = None) -> None:
        super().__init__(transport, hub, inbox)
        self._mailbox = f"{hub}inboxes/{segment(inbox)}/" if inbox else hub
        self._cursor = self._previous_cursor = 0

    def receive(self, max: int = 1, wait_seconds: int = 0, ack: Sequence[Message] = ()) -> list[Message]:
        """Acknowledges `ack`, and takes messages. It waits for the first one for 30 seconds at most."""
        # With the cursor, what was in an answer that got lost is handed out again at once.
        asked = {"ack": [one.number for one in ack], "max": max, "wait_seconds": wait_seconds, "after": self._cursor}
        answer = self._transport.call(Call.of("POST", self._mailbox + "receive", asked, waits=wait_seconds)).json()
        self._previous_cursor, self._cursor = self._cursor, answer["cursor"]
        return [Message.of(one) for one in answer["messages"]]

    def _return_unsettled(self) -> None:
        """Makes the next `receive` treat the last response as lost. That returns its unsettled messages, and costs no attempt."""
        self._cursor = self._previous_cursor

    def ack(self, *messages: Message) -> None:
        """Says that these messages are done."""
        self._settle("ack", messages)

    def nack(self, *messages: Message, delay_seconds: int = 0, dead: bool = False, reason: str = "") -> None:
        """Gives messages back for later or, with `dead`, for good. What is held of their series goes back, too."""
        self._settle("nack", messages, delay_seconds=delay_seconds, dead=dead, reason=reason)

    def extend(self, *messages: Message) -> None:
        """Asks for the mailbox's `ack_seconds` once more."""
        self._settle("extend", messages)

    def reply(self, request: Message, payload: object = None) -> None:
        """Answers a request, which acknowledges it."""
        self.send(f"reply:{request.number}", payload, traceparent=request.traceparent or trace_to_send())

    def _settle(self, verb: str, messages: Sequence[Message], **more: object) -> list[int]:
        """Returns the numbers of the messages that this receiver does not hold."""
        numbers = [one.number for one in messages if not one.transient]
        if not numbers:
            return []
        answer = self._transport.call(Call.of("POST", self._mailbox + verb, {"numbers": numbers, **more})).json()
        return list(answer.get("unknown", ()))
