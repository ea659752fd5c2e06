"""Keys over HTTP, as the caller of an agent with `expose = "keys"` sees them."""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from .._errors import NotFound, RequestRejected
from .._http import Response, encode, segment
from .._message import Outgoing, payload_of
from .._output import GATEWAY
from .._web import Site
from ._hub import Json, Mailbox
from ._policy import check, check_keys, invalid, unsupported

if TYPE_CHECKING:
    from ._scheduler import Scheduler


@dataclass(frozen=True)
class KeyResponse:
    """The result of a `POST` to a key."""

    id: str
    """The request's id, with which it can be repeated or cancelled."""
    status: int
    """The HTTP status that a caller without a stream gets."""
    payload: Any
    """The reply, or else a problem with `code` and `detail`."""
    output: Mapping[int, Sequence[Any]]
    """The chunks that arrived during this call, by attempt."""

    @property
    def chunks(self) -> list[Any]:
        """The chunks of the latest attempt that had any."""
        return list(self.output[max(self.output)]) if self.output else []


def timeout_of(expose: str | Mapping[str, Any], keyed: bool) -> int:
    """Validates the spec's `expose`, and returns its timeout in seconds."""
    fields: Mapping[str, Any] = {"protocol": expose} if isinstance(expose, str) else expose
    if fields.get("protocol") != "keys":
        raise unsupported("protocols of `expose` other than `keys`")
    check_keys(fields, ("protocol", "timeout_seconds", "auth", "origins"), "expose")
    if not keyed:
        raise invalid('`expose = "keys"` needs `keyed = true`')
    if not 1 <= (seconds := int(fields.get("timeout_seconds", 120))) <= 3600:
        raise invalid("`expose.timeout_seconds` must be between 1 and 3600")
    return seconds


class Gateway:
    """Serves one caller, who may use every key."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.timeouts: dict[str, int] = {}
        """The exposed agents, and their timeouts in seconds."""
        self._scheduler, self._hub = scheduler, scheduler.hub
        self._numbers: dict[tuple[str, str], int] = {}
        self._cancelled: set[int] = set()

    def post(self, to: str, payload: object, id: str | None, headers: Mapping[str, str], cancel_after: int | None) -> KeyResponse:
        mailbox = self._mailbox(check(to, r"[^@]+@[\s\S]+", "the address of a key: use AGENT@KEY"))
        id = check(secrets.token_hex(16) if id is None else id, "[!-~]{1,128}", "an id: use 1 to 128 visible ASCII characters")
        post = Outgoing(to, payload, id=f"{id} {to}", headers={name.lower(): value for name, value in headers.items()})
        output: dict[int, list[Any]] = {}

        def listen(attempt: int, chunks: list[Any]) -> None:
            output.setdefault(attempt, []).extend(chunks)
            if cancel_after is not None and sum(map(len, output.values())) >= cancel_after:
                self._cancel(mailbox, number)

        with self._scheduler.lock:
            number = self._hub.send(None, None, json.loads(post.json), "request", caller=GATEWAY)["number"]
            self._numbers[to, id], self._hub.listeners[number] = number, listen
            if cancel_after == 0:
                self._cancel(mailbox, number)
        try:
            self._scheduler.wait(self.timeouts[mailbox.address], lambda: number not in mailbox.entries)
        finally:
            del self._hub.listeners[number]
        return KeyResponse(id, *self._result(mailbox, number), output)

    def get(self, address: str, query: Mapping[str, str], headers: Mapping[str, str]) -> Response:
        site = Site(self._scheduler.agents[self._mailbox(address).address].agent)
        response = site.get(f"/{segment(address.partition('@')[2])}?{urlencode(query)}", headers)
        self._scheduler.settle()
        return response

    def cancel(self, address: str, id: str) -> int:
        mailbox, number = self._mailbox(address), self._numbers.get((address, id))
        if number is None:
            return 404
        with self._scheduler.lock:
            self._cancel(mailbox, number)
        self._scheduler.settle()
        return 204 if number in self._cancelled else 409

    def _mailbox(self, address: str) -> Mailbox:
        if (name := address.partition("@")[0]) not in self.timeouts:
            raise NotFound("not_found", f'agent `{name}` is not exposed: start it with `expose="keys"`')
        return self._hub.mailboxes[name]

    def _cancel(self, mailbox: Mailbox, number: int) -> None:
        if number in mailbox.entries:
            mailbox.withdraw(number)
            self._cancelled.add(number)

    def _result(self, mailbox: Mailbox, number: int) -> tuple[int, Any]:
        failure = self._hub.failures.get(number)
        if number in self._cancelled:
            return _problem(409, "request_cancelled", "the request was cancelled")
        if number in mailbox.entries:
            return _problem(504, "no_reply", "the key did not reply in time; the logger `quorate` shows failed attempts")
        if isinstance(failure, RequestRejected):
            return _problem(422, failure.code, failure.detail)
        if failure:
            return _problem(502, failure.code, "the handler has failed; the logger `quorate` shows the reason")
        payload = payload_of(json.loads(encode(self._hub.replies.get(number, {}))))
        return (204, None) if payload in (None, "") else (200, payload)


def _problem(status: int, code: str, detail: str) -> tuple[int, Json]:
    return status, {"status": status, "code": code, "detail": detail}
