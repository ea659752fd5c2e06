"""Transports that answer the package's HTTP calls from a fake cluster. Bodies still pass through JSON, as they do in production."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime
from http.client import HTTPMessage
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import unquote
from weakref import WeakSet

from .._errors import Forbidden, Invalid, NoReply, NotFound, QuorateError, TooLarge
from .._http import Call, Response, Transport, Wire, encode
from .._local import Versioned
from .._message import time_of
from ._hub import Json, Mailbox
from ._policy import NAME, Policy, check, check_topics, unsupported

if TYPE_CHECKING:
    from ._scheduler import Scheduler

MAX_CHECKPOINT_BYTES = 64 << 20
# A loop over an inbox never ends by itself, so it fails after this much simulated time without a message.
MAX_IDLE_SECONDS = 3600

_nested_turn: ContextVar[threading.Lock | None] = ContextVar("quorate_nested_turn", default=None)


class RunCalled(BaseException):
    """Ends the loading of a program at its call of `run`."""


class _Fake(Transport):
    """The calls that agents and operators share."""

    is_simulated = True
    policy: Policy | None = None

    def __init__(self, scheduler: Scheduler) -> None:
        super().__init__(["quorate.testing"], "", patience=0, silence=0)
        self.scheduler, self.hub = scheduler, scheduler.hub

    def now(self) -> float:
        return self.hub.now / 1000

    def utc_now(self) -> datetime:
        return time_of(self.hub.time)

    def access(self) -> tuple[list[str], str, bytes]:
        raise unsupported("`deploy`")

    def open(self, call: Call) -> Wire:
        raise unsupported(f"the stream {call.path}")

    def call(self, call: Call) -> Response:
        is_json = call.body and call.headers.get("content-type") == "application/json"
        path = [unquote(part) for part in call.path.partition("/v1/")[2].split("/")]
        answer, headers = self.route(call, path, json.loads(call.body or b"") if is_json else {}), HTTPMessage()
        if isinstance(answer, Versioned):
            headers["ETag"] = f'"{answer.version}"'
            return Response(200, headers, answer.value)
        return Response(200, headers, encode(answer))

    def route(self, call: Call, path: list[str], body: Json) -> object:
        raise NotImplementedError

    def request(self, own: Mailbox | None, post: Json, seconds: Any) -> Json:
        with self.scheduler.lock:
            number = self.hub.send(self.policy, own, post, "request")["number"]
            # An agent waits on the call stack. If it let bystanders run, their requests to it could never be answered.
            only = [one.address for one in self.hub.mailboxes.values() if number in one.entries] if self.policy else None
        if not self.scheduler.wait(seconds, lambda: number in self.hub.replies or number in self.hub.failures, only):
            raise NoReply("no_reply", f"`{post['to']}` did not reply in time; the logger `quorate` shows failed attempts")
        if number not in self.hub.replies:
            raise self.hub.failures[number]
        return self.hub.replies[number]

    def batch(self, own: Mailbox | None, posts: list[Json]) -> Json:
        accepted: list[Json] = []
        for post in posts:
            try:
                accepted.append(self.hub.send(self.policy, own, post))
            except QuorateError as error:
                return {"accepted": accepted, "refusal": {"code": error.code, "detail": error.detail}}
        return {"accepted": accepted, "refusal": None}

    def hub_call(self, verb: str, own: Mailbox | None, body: Json) -> object:
        """The calls of the hub that do not wait."""
        match verb:
            case "send":
                return self.hub.send(self.policy, own, body)
            case "batch":
                return self.batch(own, body["messages"])
            case "receive" if own:
                self.hub.ack(own, body["ack"])
                return {"messages": self.hub.take(own, body["max"]), "cursor": 1}
            case "ack" if own:
                self.hub.ack(own, body["numbers"])
            case "nack" if own:
                self.hub.nack(own, **body)
            case "extend" if own:
                self.hub.extend(own, body["numbers"])
            case "output" if own:
                self.hub.output(own, body["number"], body["attempt"], body["chunks"])
            case _:
                raise unsupported(f"the call hub/{verb}")
        return {}


class FakeRunner(_Fake):
    """The local API of one agent. It outlives the agent's restarts, and keeps its checkpoint."""

    policy: Policy

    def __init__(self, scheduler: Scheduler, policy: Policy, mailbox: Mailbox) -> None:
        super().__init__(scheduler)
        self.policy, self.mailbox = policy, mailbox
        self.is_loading = False
        self.epoch = 0
        self.workers: WeakSet[object] = WeakSet()
        self._checkpoint: Versioned | None = None
        # Concurrent requests of an `AsyncAgent` take turns, because each runs its receiver on its own thread.
        self._requesting = threading.Lock()

    def route(self, call: Call, path: list[str], body: Json) -> object:
        try:
            if path == ["hub", "request"]:
                with self._turn(body["to"]):
                    return self.request(self.mailbox, body, call.query["timeout"])
            with self.scheduler.lock:
                return self._answer(call, path, body)
        except NotImplementedError as error:
            self.scheduler.unsupported = error
            raise

    @contextmanager
    def _turn(self, to: str) -> Iterator[None]:
        """The receiver may be a key of this agent, whose own requests must not wait for this one."""
        with _nested_turn.get() or self._requesting:
            token = _nested_turn.set(threading.Lock())
            self.scheduler.awaited.append(to.removeprefix("agent:"))
            try:
                yield
            finally:
                self.scheduler.awaited.pop()
                _nested_turn.reset(token)

    def _answer(self, call: Call, path: list[str], body: Json) -> object:
        match path:
            case ["ready"] if self.is_loading:
                raise RunCalled
            case ["ready" | "active" | "heartbeat"]:
                return {}
            case ["self"]:
                identity = {"agent": self.policy.name, "replica": 1, "replicas": 1, "epoch": self.epoch, "generation": 1}
                identity |= {"retry": self.mailbox.retry and self.mailbox.retry.fields(), "max_connections": 512}
                limits = {name: self.mailbox.limits[name] for name in ("ack_seconds", "max_attempts")}
                return {**identity, "container": "testing", **limits}
            case ["checkpoint"] if call.method == "PUT":
                return self._save(call.body or b"")
            case ["checkpoint"]:
                if self._checkpoint is None:
                    raise NotFound("not_found", "this replica has no checkpoint")
                return self._checkpoint
            case ["commit"]:
                return self.scheduler.keys.commit(self.policy, self.mailbox, body)
            case ["state"]:
                return self.scheduler.keys.read(self.mailbox, cast(str | None, call.query["key"]))
            case ["configs" | "secrets" as kind, name]:
                return self._value(kind, name, call.query["after"])
            case ["hub", "subscriptions" | "subscribe" | "unsubscribe" as verb]:
                return self._subscriptions(verb, check_topics(body.get("topics", [])))
            case ["hub", verb]:
                return self.hub_call(verb, self.mailbox, body)
        raise unsupported(f"the call {call.method} {call.path}")

    def _save(self, data: bytes) -> Json:
        if not data:
            raise Invalid("invalid_request", "a checkpoint must have at least 1 byte")
        if len(data) > MAX_CHECKPOINT_BYTES:
            raise TooLarge("too_large", "a checkpoint must be 64 MiB at most")
        self._checkpoint = Versioned(self._checkpoint.version + 1 if self._checkpoint else 1, bytes(data))
        return {"version": self._checkpoint.version}

    def _value(self, kind: str, name: str, after: Any) -> Versioned:
        value = self.scheduler.values.get(f"{kind}/{name}")
        if value is None or name not in (self.policy.configs if kind == "configs" else self.policy.secrets):
            raise NotFound("not_found", f"{kind[:-1]} {name} is not in this agent's `{kind}`, or does not exist")
        if after is not None and value.version <= after:
            raise unsupported(f"waiting for a later version of a {kind[:-1]}")
        return value

    def _subscriptions(self, verb: str, topics: set[str]) -> Json:
        if verb == "subscribe":
            if denied := sorted(one for one in topics if not self.policy.may_read(one)):
                detail = f"agent `{self.policy.name}` may not subscribe to `{denied[0]}`: add the pattern to `allow.read`"
                raise Forbidden("forbidden", detail)
            self.mailbox.topics |= topics
        elif fixed := sorted(topics & self.policy.subscribe):
            raise Invalid("invalid_request", f"the subscription to `{fixed[0]}` is set in the agent's spec: remove it there")
        else:
            self.mailbox.topics -= topics
        return {"topics": sorted(self.mailbox.topics)}


class FakeManager(_Fake):
    """The public API. After each call, the agents run until they are idle."""

    _idle_seconds = 0

    def route(self, call: Call, path: list[str], body: Json) -> object:
        own = self._inbox(call.query["inbox"]) if call.query.get("inbox") else None
        match path:
            case ["hub", "request"]:
                return self.request(own, body, call.query["timeout"])
            case ["hub", "inboxes", name, "receive"]:
                return self._receive(self._inbox(name), body)
        with self.scheduler.lock:
            answer = self._answer(call, path, own, body)
        self.scheduler.settle()
        return answer

    def _answer(self, call: Call, path: list[str], own: Mailbox | None, body: Json) -> object:
        match [call.method, *path]:
            case ["PUT", "configs" | "secrets" as kind, name]:
                key, value = f"{kind}/{check(name, NAME, 'a name')}", call.body or b""
                before = self.scheduler.values.get(key)
                if not before or before.value != value:
                    self.scheduler.values[key] = Versioned(before.version + 1 if before else 1, value)
                return {}
            case ["PUT", "hub", "inboxes", name]:
                address, topics = f"inbox:{check(name, NAME, 'a name')}", check_topics(body["subscribe"])
                inbox = self.hub.mailboxes.get(address) or Mailbox(address)
                inbox.limit(body["mailbox"])
                inbox.topics, self.hub.mailboxes[address] = topics, inbox
                return {}
            case ["POST", "hub", "inboxes", name, verb]:
                return self.hub_call(verb, self._inbox(name), body)
            case ["GET", "hub", "mailboxes"]:
                named = [one for one in self.hub.mailboxes.values() if _is_named(one.address, call.query.get("name"))]
                items = [{"address": one.address, "subscriptions": sorted(one.topics), "policy": one.limits} for one in named]
                return {"items": items, "continue": None}
            case ["GET", "hub", "dead-letters"]:
                return {"items": self._dead_letters(call.query.get("name")), "continue": None}
            case ["POST", "hub", "dead-letters", "resend" | "purge" as verb]:
                letters = [one for one in self._dead_letters(body["name"]) if body["all"] or one["number"] in body["numbers"]]
                for letter in letters:
                    (self.hub.resend if verb == "resend" else self.hub.dead.pop)(letter["number"])
                return {"count": len(letters)}
            case ["POST", "hub", verb]:
                return self.hub_call(verb, own, body)
            case [_, "agents", name, "keys" | "state" as verb]:
                return self._keys(call, name, verb, body)
        raise unsupported(f"the call {call.method} {call.path}")

    def _keys(self, call: Call, name: str, verb: str, body: Json) -> Json:
        if name not in self.scheduler.agents or str(call.query.get("replica", 1)) != "1":
            raise NotFound("not_found", f"there is no agent `{name}`, or it has no such replica")
        keys, mailbox = self.scheduler.keys, self.hub.mailboxes[name]
        if verb == "keys":
            return {"items": keys.listing(mailbox, str(call.query.get("prefix") or "")), "continue": None}
        if_version = int(call.headers["If-Match"].strip('"')) if "If-Match" in call.headers else None
        return keys.operate(call.method, mailbox, cast(str | None, call.query.get("key")), if_version, body.get("state"))

    def _dead_letters(self, name: object) -> list[Json]:
        return [letter for _, letter in self.hub.dead.values() if _is_named(letter["mailbox"], name)]

    def _inbox(self, name: object) -> Mailbox:
        if f"inbox:{name}" not in self.hub.mailboxes:
            raise NotFound("not_found", f"there is no inbox `{name}`")
        return self.hub.mailboxes[f"inbox:{name}"]

    def _receive(self, inbox: Mailbox, body: Json) -> Json:
        messages: list[Json] = []

        def take() -> bool:
            messages.extend(self.hub.take(inbox, body["max"]))
            return bool(messages)

        with self.scheduler.lock:
            self.hub.ack(inbox, body["ack"])
        self._idle_seconds = 0 if self.scheduler.wait(body["wait_seconds"], take) else self._idle_seconds + body["wait_seconds"]
        if self._idle_seconds >= MAX_IDLE_SECONDS:
            self._idle_seconds = 0
            raise TimeoutError(f"{inbox.address} got no message in {MAX_IDLE_SECONDS} s of simulated time")
        return {"messages": messages, "cursor": 1}


def _is_named(address: str, name: object) -> bool:
    return name in (None, address.removeprefix("inbox:"))
