"""Messages as they are sent and received, and the trace that they belong to."""

from __future__ import annotations

import base64
import copy
import os
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, fields
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar

from . import _otel
from ._errors import TooLarge
from ._http import encode, is_model, model_json

if TYPE_CHECKING:
    from _typeshed import DataclassInstance
    from typing_extensions import Unpack

D = TypeVar("D", bound="DataclassInstance")

MAX_PAYLOAD_BYTES = 8 << 20
UNIX_EPOCH = datetime.fromtimestamp(0, timezone.utc)

Priority = Literal["low", "normal", "high", "critical"]

# The current trace, and the OpenTelemetry span that was current when it was entered.
_trace: ContextVar[tuple[str | None, str | None]] = ContextVar("quorate_trace", default=(None, None))


def current_trace() -> str | None:
    """The W3C `traceparent` of the message that is being handled, or of the `trace` around the caller.

    An OpenTelemetry span that was started within either takes precedence.
    """
    (traceparent, outer), span = _trace.get(), _otel.current_span()
    return span if span and span != outer else traceparent


def trace_to_send() -> str:
    """The current trace, or a new one."""
    return current_trace() or _new_trace()


def _new_trace() -> str:
    return f"00-{secrets.token_hex(16)}-{secrets.token_hex(8)}-01"


@contextmanager
def trace(traceparent: str | None = None) -> Iterator[str]:
    """What is sent and called within belongs to this trace, or to a new one."""
    traceparent = traceparent or _new_trace()
    before = _trace.set((traceparent, _otel.current_span()))
    try:
        yield traceparent
    finally:
        _trace.reset(before)


def handler_span(message: Message) -> AbstractContextManager[None]:
    """The span of a message's handler, if the agent has OpenTelemetry."""
    attributes: dict[str, str | int] = {
        "messaging.system": "quorate",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": message.to,
        "messaging.message.id": message.id,
        "quorate.message.kind": message.kind,
        "quorate.message.sender": message.sender,
        "quorate.message.attempt": message.attempt,
    }
    name = f"process {os.environ.get('QUORATE_AGENT', 'message')}"
    return _otel.span(name, "CONSUMER", message.traceparent, attributes)


def from_json(kind: type[D], view: Mapping[str, Any]) -> D:
    """Passes over the fields that a later version of the cluster has added."""
    return kind(**{field.name: view.get(field.name) for field in fields(kind)})


def time_of(millis: int) -> datetime:
    """Converts a timestamp of the cluster."""
    return UNIX_EPOCH + timedelta(milliseconds=millis)


class Options(TypedDict, total=False):
    """What a message may have beside its target and its payload. docs/reference/messages.md says what each one means."""

    id: str
    headers: Mapping[str, str]
    traceparent: str
    priority: Priority
    key: str
    ttl_seconds: int
    delay_seconds: int
    transient: bool
    receipts: bool


def payload_field(payload: object) -> dict[str, Any]:
    """The field that carries a payload. Raises what the cluster would refuse it for."""
    if is_model(type(payload)):
        payload = model_json(payload)
    if payload is None:
        return {}
    field: dict[str, Any]
    if isinstance(payload, (bytes, bytearray)):
        size, field = len(payload), {"base64": base64.b64encode(payload).decode()}
    elif isinstance(payload, str):
        size, field = len(payload.encode()), {"text": payload}
    else:
        size, field = len(encode(payload)), {"json": payload}
    if size > MAX_PAYLOAD_BYTES:
        raise TooLarge("too_large", f"the payload is {size} bytes, but the limit is {MAX_PAYLOAD_BYTES}: send it in parts")
    return field


def payload_of(view: Mapping[str, Any]) -> Any:
    """The payload that one of these fields carries."""
    return base64.b64decode(view["base64"]) if "base64" in view else view.get("text", view.get("json"))


class Outgoing:
    """A message to send. Its payload is a `str`, `bytes`, anything that is JSON, or `None` for none.

    It gets its id here, so sending the same object again has no effect.
    """

    def __init__(self, to: str, payload: object = None, **options: Unpack[Options]) -> None:
        made_up = {"id": secrets.token_hex(16), "traceparent": trace_to_send()}
        self.transient = options.get("transient", False)
        # With `id=None` each repeat would be another message.
        given = {name: value for name, value in options.items() if value is not None}
        self.json = encode({"to": to, **made_up, **given, **payload_field(payload)})
        self._to = to

    def _addressed(self, rule: Callable[[str], str]) -> Outgoing:
        """The same message, with its address rewritten."""
        to = rule(self._to)
        if to == self._to:
            return self
        other = copy.copy(self)
        other._to, other.json = to, self.json.replace(b'"to":' + encode(self._to), b'"to":' + encode(to), 1)
        return other


@dataclass(frozen=True)
class Accepted:
    """A message was accepted. A durable one is on the disks of a quorum."""

    id: str
    number: int
    recipients: int
    refused: int
    repeated: bool


@dataclass(frozen=True)
class Firing:
    """The firing of a timer."""

    name: str
    due: datetime
    """The time for which it was scheduled."""
    missed: int
    """The number of firings that were merged or skipped since the timer's previous message."""


@dataclass(frozen=True)
class Message:
    """A message as it is received. docs/reference/messages.md has the fields; `sender` is its `from`."""

    number: int
    id: str
    sender: str
    to: str
    kind: Literal["message", "request", "reply", "receipt", "event", "timer"]
    payload: Any
    """A `str`, `bytes` or JSON, as it was sent; `None` when it has none."""
    headers: Mapping[str, str]
    at: int
    series: str
    attempt: int
    duplicate: bool
    transient: bool
    priority: Priority
    key: str | None
    traceparent: str | None
    version: int | None = None
    """The version of the receiving key's state. Only a message to `AGENT@KEY` has one."""
    state: Any = None
    """The receiving key's state as JSON."""
    timer: Firing | None = None
    """The firing, if `kind` is `timer`."""
    short_to: str = ""
    """`to` without the prefix of the agent's namespace, so it is the same in every namespace."""
    short_sender: str = ""
    """`sender` without the prefix of the agent's namespace."""

    @classmethod
    def of(cls, view: Mapping[str, Any]) -> Message:
        """From the JSON of the hub."""
        timer = view.get("timer")
        firing = timer and Firing(timer["name"], time_of(timer["due"]), timer["missed"])
        short = {"short_to": view.get("short_to", view.get("to")), "short_sender": view.get("short_from", view["from"])}
        own = {"sender": view["from"], "payload": payload_of(view), "timer": firing, **short}
        return from_json(cls, {"headers": {}, **view, **own})

    @property
    def topic(self) -> str | None:
        """The topic that it was sent to, if it was sent to one."""
        return self.to.removeprefix("topic:") if self.to.startswith("topic:") else None


def covers(pattern: str, topics: str) -> bool:
    """Whether a pattern stands for a topic, or for all topics of another pattern."""
    tokens = iter(topics.split("."))
    for wanted in pattern.split("."):
        token = next(tokens, None)
        if wanted == ">" and token:
            return True
        if token in (None, ">") or wanted not in ("*", token):
            return False
    return next(tokens, None) is None
