"""The local API of an agent, as docs/reference/local-api.md describes it."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from ._commit import Committed, Keep, StoredState, Timer
from ._errors import NotFound
from ._http import JSON, Call, Response, Transport, encode, segment
from ._hub import Sender
from ._message import Message, Outgoing, from_json, trace_to_send

HUB = "/v1/hub/"

# A runner that is restarted is away for 15 seconds at most, and tries a call for as long again.
PATIENCE = 60
# A runner answers each call by itself within 30 seconds, also a long poll.
SILENCE = 45

# `quorate.testing` sets this while it loads an agent.
fake_runner: ContextVar[Transport | None] = ContextVar("quorate_fake_runner", default=None)


def to_runner(patience: float) -> Transport:
    """The way to the runner of this process."""
    if fake := fake_runner.get():
        return fake
    path, url = os.environ.get("QUORATE_API_SOCKET"), os.environ.get("QUORATE_API_URL")
    endpoint = f"unix:{path}" if path else url
    if not endpoint:
        raise RuntimeError("this process is not an agent: start it with `quorate agent deploy`, or use `quorate.Client`")
    return Transport([endpoint], os.environ["QUORATE_API_TOKEN"], patience, SILENCE)


def long_poll(transport: Transport, path: str, **query: object) -> Response:
    """Asks until there is news."""
    while (response := transport.call(Call("GET", path, query))).status == 304:
        pass
    return response


@dataclass(frozen=True)
class Identity:
    """Who a process is."""

    agent: str
    replica: int
    replicas: int
    epoch: int
    generation: int
    container: str
    ack_seconds: int
    retry: Mapping[str, int] | None = field(default=None, hash=False)
    """The spec's `retry`, if it has one."""
    max_connections: int | None = None
    """The connections that the runner accepts from this process."""
    max_attempts: int | None = None
    """The mailbox's `max_attempts`."""


@dataclass(frozen=True)
class Versioned:
    """A config, a secret or a checkpoint."""

    version: int
    value: bytes

    @classmethod
    def of(cls, response: Response) -> Versioned:
        return cls(int(response.headers["ETag"].strip('"')), response.body)

    @property
    def text(self) -> str:
        return self.value.decode()

    def __repr__(self) -> str:
        # It may be a secret.
        return f"Versioned(version={self.version}, {len(self.value)} bytes)"


class LocalApi(Sender):
    """What an agent asks of its runner. Any thread may call it."""

    def __init__(self, transport: Transport | None = None) -> None:
        super().__init__(transport or to_runner(PATIENCE), HUB)

    def identity(self) -> Identity:
        """Who this process is. Its epoch is 0 while it stands by."""
        return from_json(Identity, self._transport.call(Call("GET", "/v1/self")).json())

    def config(self, name: str, *, after: int | None = None) -> Versioned:
        """A config that the spec names. With `after` it waits for a later version than that."""
        return Versioned.of(long_poll(self._transport, f"/v1/configs/{segment(name)}", after=after))

    def secret(self, name: str, *, after: int | None = None) -> Versioned:
        """A secret that the spec names. With `after` it waits for a later version than that."""
        return Versioned.of(long_poll(self._transport, f"/v1/secrets/{segment(name)}", after=after))

    def load_checkpoint(self) -> Versioned | None:
        """The replica's latest checkpoint, if it has one."""
        try:
            return Versioned.of(self._transport.call(Call("GET", "/v1/checkpoint")))
        except NotFound:
            return None

    def save_checkpoint(self, data: bytes) -> int:
        """Saves 1 byte to 64 MiB, and gives their version once a quorum has them. An agent with `state` uses `save`."""
        return int(self._transport.call(Call("PUT", "/v1/checkpoint", body=data)).json()["version"])

    def commit(
        self,
        *,
        key: str | None = None,
        if_version: int | None = None,
        state: object = Keep.STATE,
        delete: bool = False,
        ack: Iterable[Message] = (),
        send: Iterable[Outgoing] = (),
        set_timers: Iterable[Timer] = (),
        cancel_timers: Iterable[str] = (),
        id: str | None = None,
    ) -> Committed:
        """Applies all of these changes or none, to a key or else to this replica. A second commit with the `id` has no effect.

        Raises `PreconditionFailed` if the state's version is not `if_version`, and `NotHeld` if this process no longer holds
        a message in `ack`. To reply to a request, send to `reply:NUMBER`. After `OutcomeUnknown`, repeat it with the same `id`.
        """
        if isinstance(cancel_timers, str):
            raise TypeError(f'`cancel_timers` is a list of names, such as ["{cancel_timers}"]')
        fields: dict[str, object] = {"id": id or secrets.token_hex(16), "key": key, "if_version": if_version, "delete": delete}
        fields["ack"] = [message.number for message in ack if not message.transient]
        if state is not Keep.STATE:
            fields["state"] = state
        messages, timers = b",".join(one.json for one in send), b",".join(one.json for one in set_timers)
        parts = (encode(fields)[1:-1], messages, timers, encode(list(cancel_timers)))
        body = b'{%b,"send":[%b],"timers":{"set":[%b],"cancel":%b}}' % parts
        return from_json(Committed, self._transport.call(Call("POST", "/v1/commit", body=body, headers=JSON)).json())

    def read_state(self, key: str | None = None) -> StoredState:
        """Returns the committed state and the timers of a key, or else of this replica."""
        return StoredState.of(self._transport.call(Call("GET", "/v1/state", {"key": key})).json())

    def subscriptions(self) -> list[str]:
        """The topics that the agent subscribes to."""
        return self._topics(Call("GET", HUB + "subscriptions"))

    def subscribe(self, *topics: str) -> list[str]:
        """Subscribes the agent to topics, also for its later processes. Gives all of its subscriptions."""
        return self._topics(Call.of("POST", HUB + "subscribe", {"topics": topics}))

    def unsubscribe(self, *topics: str) -> list[str]:
        """Ends subscriptions. Gives those that are left."""
        return self._topics(Call.of("POST", HUB + "unsubscribe", {"topics": topics}))

    def _topics(self, call: Call) -> list[str]:
        return list(self._transport.call(call).json()["topics"])

    def call(
        self,
        agent: str,
        path: str = "/",
        *,
        method: str | None = None,
        body: bytes | None = None,
        json: Any = None,
        headers: Mapping[str, str] | None = None,
        timeout: int = 60,
    ) -> Response:
        """Calls another agent over HTTP, through the proxy, and gives its whole answer, whatever its status is.

        The method is POST where there is a `body` or `json`, and GET otherwise. Only GET and HEAD are repeated when their
        outcome is unknown. The answer has to begin within `timeout` seconds, 120 at most. docs/reference/proxy.md has the
        headers that choose a replica or a port.
        """
        sent = {"traceparent": trace_to_send(), "quorate-timeout": str(timeout)}
        if json is not None:
            body, sent = encode(json), {**sent, **JSON}
        sent.update({name.lower(): value for name, value in (headers or {}).items()})
        if "authorization" in sent:
            # That header is the runner's. The proxy gives this one to the target in its place.
            sent["quorate-authorization"] = sent.pop("authorization")
        method = method or ("GET" if body is None else "POST")
        target = f"/v1/agents/{segment(agent)}/{path.removeprefix('/')}"
        call = Call(method, target, {}, body, sent, repeatable=method in ("GET", "HEAD"), within=timeout + 5)
        return self._transport.call(call)
