"""Mailboxes, dead letters and the simulated clock. It follows the rules of docs/reference/messages.md, and runs no agent."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from .._errors import (
    Forbidden,
    Invalid,
    MailboxFull,
    NotFound,
    NotHeld,
    NotListening,
    QuorateError,
    RequestFailed,
    RequestRejected,
)
from .._message import covers
from .._output import GATEWAY
from ._policy import ADDRESS, Policy, check, check_keys, invalid, split, unsupported
from ._retry import STANDARD, Retry
from ._store import Owner, Record, Store

Json = dict[str, Any]

PRIORITIES = ("critical", "high", "normal", "low")
MAILBOX_DEFAULTS = {"ack_seconds": 30, "max_attempts": 5, "max_messages": 100_000}
COPIED_FIELDS = ("id", "to", "text", "json", "base64", "headers", "traceparent", "priority", "key")
DEFAULT_TTL_SECONDS = 7 * 24 * 3600
ID_RETENTION_SECONDS = 3600


def series_of(key: str) -> str:
    """All messages to a key are one series, whoever sends them."""
    return f"@{key}"


@dataclass
class Entry:
    """A message in one mailbox. Times are in milliseconds of the simulated clock."""

    message: Json
    due: int
    ttl: int
    deliveries: int = 0
    attempts: int = 0
    failure: str = ""
    is_held: bool = False
    retry_at: int = 0
    """A failed firing is delayed until then, and does not block its series."""

    @property
    def key(self) -> str | None:
        """The key that the message is addressed to."""
        return self.message["to"].partition("@")[2] or None

    def view(self, attempt: int) -> Json:
        return {**self.message, "attempt": attempt, "duplicate": self.deliveries > 1}


@dataclass
class Mailbox:
    """The messages of an agent or an inbox, by number."""

    address: str
    limits: dict[str, int] = field(default_factory=lambda: dict(MAILBOX_DEFAULTS))
    topics: set[str] = field(default_factory=set)
    listens: bool = True
    entries: dict[int, Entry] = field(default_factory=dict)
    blocked: dict[str, float] = field(default_factory=dict)
    """The series that are held or delayed, and until when."""
    store: Store = field(default_factory=Store)
    retry: Retry | None = None

    def withdraw(self, number: int) -> None:
        """Removes a message, and frees its series if that was waiting for it."""
        entry = self.entries.pop(number)
        if entry.is_held or (entry.attempts and not entry.retry_at):
            self.blocked.pop(entry.message["series"], None)

    def addressed_to(self, address: str) -> list[Entry]:
        return [entry for entry in self.entries.values() if entry.message["to"] == address]

    def limit(self, limits: Mapping[str, int]) -> None:
        check_keys(limits, [*MAILBOX_DEFAULTS, "max_bytes"], "mailbox")
        if "max_bytes" in limits:
            raise unsupported("`mailbox.max_bytes`")
        if any(value < 1 for value in limits.values()):
            raise Invalid("invalid_request", "each field of `mailbox` must be at least 1")
        self.limits = {**MAILBOX_DEFAULTS, **limits}
        self.retry = STANDARD if self.limits["max_attempts"] >= MAILBOX_DEFAULTS["max_attempts"] else None


class Hub:
    """All messages of a fake cluster."""

    def __init__(self, epoch: int) -> None:
        self.now = 0
        """The simulated clock, in milliseconds."""
        self.epoch = epoch
        """The time at which that clock started, in milliseconds since the Unix epoch."""
        self.mailboxes: dict[str, Mailbox] = {}
        self.dead: dict[int, tuple[Entry, Json]] = {}
        self.replies: dict[int, Json] = {}
        self.failures: dict[int, RequestFailed] = {}
        self.listeners: dict[int, Callable[[int, list[Any]], None]] = {}
        """The HTTP callers that wait, by request. Each takes an attempt and chunks."""
        self._numbers = itertools.count(1)
        self._accepted: dict[tuple[str, str], tuple[int, Json]] = {}

    @property
    def time(self) -> int:
        """The simulated time, in milliseconds since the Unix epoch."""
        return self.epoch + self.now

    def next_number(self) -> int:
        return next(self._numbers)

    def new_message(self, sender: str, kind: str) -> Json:
        message: Json = {"number": self.next_number(), "from": sender, "kind": kind, "at": self.time}
        return message | {"transient": False, "priority": "normal"}

    @contextmanager
    def atomically(self, policy: Policy, posts: Sequence[Json]) -> Iterator[None]:
        """Undoes a commit of this agent if it is refused."""
        mailboxes = self.mailboxes.values() if posts else [self.mailboxes[policy.name]]
        before = [(one, dict(one.entries), dict(one.blocked), dict(one.store.records)) for one in mailboxes]
        ids = [(f"{policy.name}/1", post["id"]) for post in posts]
        accepted, replies = {one: self._accepted[one] for one in ids if one in self._accepted}, len(self.replies)
        try:
            yield
        except (QuorateError, NotImplementedError):
            for mailbox, entries, blocked, records in before:
                mailbox.entries, mailbox.blocked, mailbox.store.records = entries, blocked, records
            for one in ids:
                self._accepted.pop(one, None)
            self._accepted |= accepted
            while len(self.replies) > replies:
                self.replies.popitem()
            raise

    def recipients(self, to: str) -> list[Mailbox]:
        kind, target = split(to)
        listening = [one for one in self.mailboxes.values() if one.listens]
        if kind == "topic":
            return [one for one in self.mailboxes.values() if any(covers(pattern, target) for pattern in one.topics)]
        if kind == "all":
            return [one for one in listening if not one.address.startswith("inbox:")]
        if kind == "container":
            raise unsupported("containers")
        name, _, replica = target.partition("@")[0].partition("/")
        mailbox = self.mailboxes.get(to if kind == "inbox" else name)
        if mailbox is None:
            raise NotFound("not_found", f"there is no {kind} `{name}`")
        if not mailbox.listens:
            raise NotListening("not_listening", f"agent `{name}` is stopped and accepts no messages: start it")
        if replica not in ("", "1"):
            raise NotFound("not_found", f"agent `{name}` has no replica {replica}")
        return [mailbox]

    def send(
        self,
        policy: Policy | None,
        own: Mailbox | None,
        post: Json,
        kind: str = "message",
        owner: Owner = None,
        caller: str = "operator:admin",
    ) -> Json:
        """Accepts a message from an agent, or from the `caller` if there is no `policy`.

        `own` is the sender's mailbox, and `owner` is the key whose commit sends the message.
        """
        sender = f"{policy.name}/1" if policy else caller
        to = self._check(policy, post)
        when, first = self._accepted.get((sender, post["id"]), (0, None))
        if first and self.now - when < 1000 * ID_RETENTION_SECONDS:
            return {**first, "repeated": True}
        message = self.new_message(own.store.address(owner) if own and owner else sender, kind)
        message["series"] = f"{message['from']} {post.get('key', '')}"
        message |= {name: post[name] for name in COPIED_FIELDS if name in post and (name, post[name]) != ("base64", "")}
        message["to"] = to if to == "agent:all" else to.removeprefix("agent:")
        if key := to.partition("@")[2]:
            message |= {"series": series_of(key), "key": key}
        taken, refused = 1, 0
        if to.startswith("reply:"):
            self._reply(own, int(split(to)[1]), message)
        else:
            due, ttl = self.now + 1000 * post.get("delay_seconds", 0), 1000 * post.get("ttl_seconds", DEFAULT_TTL_SECONDS)
            taken, refused = self._distribute(message, due, ttl)
        accepted = {"id": post["id"], "number": message["number"], "recipients": taken, "refused": refused, "repeated": False}
        self._accepted[sender, post["id"]] = (self.now, accepted)
        return accepted

    def _check(self, policy: Policy | None, post: Json) -> str:
        """Validates a message, and returns its address."""
        check_keys(post, [*COPIED_FIELDS, "ttl_seconds", "delay_seconds", "transient", "receipts"], "a message")
        if post.get("transient") or post.get("receipts"):
            raise unsupported("transient messages and receipts")
        to = check(post["to"], ADDRESS, "an address: use AGENT, AGENT/2, AGENT@KEY, topic:TOPIC, inbox:NAME or all")
        check(post.get("priority", "normal"), "|".join(PRIORITIES), "a priority: use low, normal, high or critical")
        if not all(isinstance(one, str) for one in (post["id"], post.get("key", ""), *post.get("headers", {}).values())):
            raise Invalid("invalid_request", "`id`, `key` and the values of `headers` must be strings")
        if not all(isinstance(one := post.get(name, 0), int) and one >= 0 for name in ("ttl_seconds", "delay_seconds")):
            raise Invalid("invalid_request", "`ttl_seconds` and `delay_seconds` must be whole numbers, and not negative")
        if "@" in to and ("key" in post or post.get("priority", "normal") != "normal"):
            raise invalid("a key handles its messages in order: omit `priority` and `key` in a message to AGENT@KEY")
        if to.partition(".")[0] == "topic:cluster":
            raise Forbidden("forbidden", "topics below `cluster` are reserved for the cluster: use another topic")
        if policy and not policy.may_send(to):
            raise Forbidden("forbidden", f"agent `{policy.name}` may not send to `{to}`: add the address to `allow.send`")
        return to

    def _distribute(self, message: Json, due: int, ttl: int) -> tuple[int, int]:
        recipients = self.recipients(message["to"])
        is_request = message["kind"] == "request"
        if is_request:
            recipients = [one for one in recipients if one.listens]
        kind, target = split(message["to"])
        key = target.partition("@")[2]
        if key:
            recipients[0].store.check_room(key)
            if not self.has_room_for_key(recipients[0], key):
                raise MailboxFull("mailbox_full", f"this key of `{recipients[0].address}` has reached `keys.max_backlog`")
        elif kind == "agent" and "/" not in target and "key" in message and recipients[0].store.keyed:
            raise invalid(f"agent `{target}` is keyed: address the message to `{target}@KEY` instead of setting `key`")
        with_room = [one for one in recipients if self.has_room(one)]
        full = [one for one in recipients if not self.has_room(one)]
        if full and not (is_request and with_room):
            raise MailboxFull("mailbox_full", f"the mailbox of `{full[0].address}` has reached `max_messages`")
        for mailbox in with_room:
            mailbox.entries[message["number"]] = Entry(message, due, ttl)
            if key:
                mailbox.store.records.setdefault(key, Record(updated_at=self.time))
        return len(with_room), len(recipients) - len(with_room)

    def has_room(self, mailbox: Mailbox, share: float = 1) -> bool:
        dead = sum(letter["mailbox"] == mailbox.address for _, letter in self.dead.values())
        return len(mailbox.entries) + dead < share * mailbox.limits["max_messages"]

    def has_room_for_key(self, mailbox: Mailbox, key: str, share: float = 1) -> bool:
        address = mailbox.store.address(key)
        return len(mailbox.addressed_to(address)) + self.count_dead(address) < share * mailbox.store.limits["max_backlog"]

    def has_room_for_firing(self, mailbox: Mailbox, owner: Owner) -> bool:
        """Firings may use half of a mailbox and of a key's backlog, so that they cannot keep requests out."""
        return self.has_room(mailbox, share=0.5) and (owner is None or self.has_room_for_key(mailbox, owner, share=0.5))

    def count_dead(self, address: str) -> int:
        return sum(entry.message["to"] == address for entry, _ in self.dead.values())

    def _reply(self, own: Mailbox | None, number: int, reply: Json) -> None:
        request = own.entries.get(number) if own else None
        if not own or not request or not request.deliveries or request.message["kind"] != "request":
            raise NotFound("not_found", f"request {number} is not waiting for a reply from this receiver")
        self.replies.setdefault(number, {**reply, "kind": "reply", "attempt": 1, "duplicate": False})
        self.ack(own, [number])

    def output(self, mailbox: Mailbox, number: int, attempt: int, chunks: list[Any]) -> None:
        if not self._held(mailbox, [number]):
            raise NotHeld("not_held", f"this process does not hold request {number}")
        if listener := self.listeners.get(number):
            listener(attempt, chunks)

    def take(self, mailbox: Mailbox, limit: int, only_key: str | None = None) -> list[Json]:
        """Delivers up to `limit` messages, and one at most to each key. One that has failed before is delivered on its own."""
        self.expire(mailbox)
        due = [one for one in mailbox.entries.values() if max(one.due, one.retry_at) <= self.now]
        ready = [one for one in due if one.message["series"] not in mailbox.blocked]
        ready.sort(key=lambda one: (PRIORITIES.index(one.message["priority"]), one.message["number"]))
        by_series: dict[str, list[Entry]] = {}
        for entry in ready:
            if only_key in (None, entry.key) and not (entry.key and entry.message["series"] in by_series):
                by_series.setdefault(entry.message["series"], []).append(entry)
        taken: list[Entry] = []
        for entry in itertools.chain(*by_series.values()):
            if len(taken) == limit or (taken and (entry.attempts or taken[0].attempts)):
                break
            entry.is_held, entry.deliveries = True, entry.deliveries + 1
            taken.append(entry)
        self.extend(mailbox, [entry.message["number"] for entry in taken])
        views = [entry.view(entry.attempts + 1) for entry in taken]
        for entry, view in zip(taken, views, strict=True):
            if entry.key:
                record = mailbox.store.get(entry.key)
                view |= {"version": record.version, "state": record.state}
        return views

    def _held(self, mailbox: Mailbox, numbers: Sequence[int]) -> list[Entry]:
        return [entry for number in numbers if (entry := mailbox.entries.get(number)) and entry.is_held]

    def extend(self, mailbox: Mailbox, numbers: Sequence[int]) -> None:
        # An agent extends its deadlines for as long as it lives.
        seconds = mailbox.limits["ack_seconds"] if mailbox.address.startswith("inbox:") else math.inf
        for entry in self._held(mailbox, numbers):
            mailbox.blocked[entry.message["series"]] = self.now + 1000 * seconds

    def ack(self, mailbox: Mailbox, numbers: Sequence[int]) -> None:
        for number in numbers:
            if (entry := mailbox.entries.get(number)) and entry.deliveries:
                del mailbox.entries[number]
                series = entry.message["series"]
                if not any(other.is_held and other.message["series"] == series for other in mailbox.entries.values()):
                    mailbox.blocked.pop(series, None)

    def nack(self, mailbox: Mailbox, numbers: Sequence[int], delay_seconds: int, dead: bool, reason: str) -> None:
        held = self._held(mailbox, numbers)
        for entry in held:
            self._give_back(mailbox, entry.message["series"])
        for entry in held:
            self._fail(mailbox, entry, reason, dead, delay_seconds)

    def release(self, mailbox: Mailbox, failure: str | None) -> None:
        """Returns all held messages to the mailbox. A `failure` costs the first one of each series an attempt."""
        for series in dict.fromkeys(entry.message["series"] for entry in mailbox.entries.values() if entry.is_held):
            self._give_back(mailbox, series, failure)

    def _give_back(self, mailbox: Mailbox, series: str, failure: str | None = None) -> None:
        held = [entry for entry in mailbox.entries.values() if entry.is_held and entry.message["series"] == series]
        for entry in held:
            entry.is_held = False
        mailbox.blocked.pop(series, None)
        if held and failure:
            self._fail(mailbox, min(held, key=lambda entry: entry.message["number"]), failure)

    def _fail(
        self,
        mailbox: Mailbox,
        entry: Entry,
        failure: str,
        is_rejected: bool = False,
        delay_seconds: int = 0,
    ) -> None:
        entry.attempts, entry.failure = entry.attempts + 1, failure
        is_firing = "timer" in entry.message
        # The reader of an inbox chooses the delays of the first attempts.
        is_early = mailbox.address.startswith("inbox:") and entry.attempts < mailbox.limits["max_attempts"]
        retry = None if is_early else mailbox.retry
        is_in_window = retry and retry.has_time(entry.message, (self.now - entry.due) / 1000, entry.attempts)
        delay = 1000 * (delay_seconds or (retry.delay_seconds(entry.attempts) if retry else 0))
        if is_rejected or (entry.attempts >= mailbox.limits["max_attempts"] and not is_in_window):
            self._bury(mailbox, entry, "rejected" if is_rejected else "attempts")
        elif retry and is_firing:
            entry.retry_at = self.now + delay
        elif delay:
            mailbox.blocked[entry.message["series"]] = self.now + delay

    def _bury(self, mailbox: Mailbox, entry: Entry, reason: str) -> None:
        message = mailbox.entries.pop(entry.message["number"]).message
        if message["kind"] == "request" and reason != "expired" and split(message["to"])[0] in ("agent", "inbox"):
            kind, code = (RequestRejected, "request_rejected") if reason == "rejected" else (RequestFailed, "request_failed")
            self.failures[message["number"]] = kind(code, entry.failure)
        if message["from"] == GATEWAY and reason == "rejected":
            return
        if "timer" in message:
            self._merge_dead_firings(message)
        letter: Json = {"number": self.next_number(), "mailbox": mailbox.address, "reason": reason, "detail": entry.failure}
        letter |= {"attempts": entry.attempts, "died_at": self.time, "message": entry.view(max(entry.attempts, 1))}
        self.dead[letter["number"]] = (entry, letter)

    def _merge_dead_firings(self, newest: Json) -> None:
        def identity(message: Json) -> object:
            return message["to"], message.get("timer", {}).get("name"), message.get("json")

        for number, (older, _) in list(self.dead.items()):
            if identity(older.message) == identity(newest):
                newest["timer"]["missed"] += older.message["timer"]["missed"] + 1
                del self.dead[number]

    def resend(self, number: int) -> None:
        entry, letter = self.dead.pop(number)
        self.failures.pop(entry.message["number"], None)
        self.mailboxes[letter["mailbox"]].entries[entry.message["number"]] = Entry(
            entry.message, self.now, entry.ttl, entry.deliveries
        )

    def expire(self, mailbox: Mailbox) -> None:
        """Ends the holds, delays and times to live that have passed."""
        for series in [series for series, until in mailbox.blocked.items() if until <= self.now]:
            self._give_back(mailbox, series, f"it was not acknowledged within {mailbox.limits['ack_seconds']} s")
        for entry in [one for one in mailbox.entries.values() if not one.is_held and one.due + one.ttl <= self.now]:
            self._bury(mailbox, entry, "expired")

    def next_deadline(self) -> float:
        """The next time at which a mailbox changes by itself."""
        times: list[float] = [math.inf]
        for mailbox in self.mailboxes.values():
            times += mailbox.blocked.values()
            times += [at for entry in mailbox.entries.values() for at in (entry.due, entry.retry_at, entry.due + entry.ttl)]
        return min(at for at in times if at > self.now)
