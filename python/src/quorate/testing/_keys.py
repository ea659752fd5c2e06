"""Commits, the firing of timers, and the operators' calls for keys. It follows the rules of docs/reference/keys.md."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Any

from .._errors import NotFound, NotHeld, PreconditionFailed, QuorateError, TooLarge
from .._http import encode
from ._hub import DEFAULT_TTL_SECONDS, ID_RETENTION_SECONDS, Entry, Hub, Json, Mailbox, series_of
from ._policy import Policy, check, invalid
from ._store import Owner, Record
from ._timers import Timer, check_timer_name

MAX_STATE_BYTES = 1 << 20
MAX_ITEMS = 256
MESSAGES_SHOWN = 20
RETRY_MILLIS = 1000


def _check_state(state: object) -> None:
    if (size := len(encode(state))) > MAX_STATE_BYTES:
        raise TooLarge("too_large", f"the state has {size} bytes, but the limit is {MAX_STATE_BYTES}: split it across keys")


def _check_commit(commit: Json) -> None:
    check(commit["id"], "[!-~]{1,128}", "an id: use 1 to 128 visible ASCII characters")
    timers, cancelled = commit["timers"]["set"], commit["timers"]["cancel"]
    if max(map(len, (commit["send"], timers, cancelled))) > MAX_ITEMS:
        raise invalid("a commit can send 256 messages, set 256 timers and cancel 256 timers at most")
    if commit["delete"] and ("state" in commit or timers):
        raise invalid("a commit with `delete` cannot set `state` or timers")
    if len({timer.get("name") for timer in timers}) < len(timers):
        raise invalid("a commit cannot set two timers with the same name")
    if any(post.get("transient") or (post.get("receipts") and commit["key"]) for post in commit["send"]):
        raise invalid("a commit can send only durable messages, and a key cannot ask for `receipts`")
    for name in cancelled:
        check_timer_name(name)
    _check_state(commit.get("state"))


def _check_version(current: int | None, expected: int | None) -> None:
    if expected not in (None, current):
        raise PreconditionFailed("precondition_failed", f"the state has version {current}, not {expected}")


def _waiting_firings(mailbox: Mailbox, owner: Owner) -> dict[int, str]:
    """The timer names of the firings that no handler holds, by message number."""
    waiting = [entry.message for entry in mailbox.addressed_to(mailbox.store.address(owner)) if not entry.is_held]
    return {message["number"]: message["timer"]["name"] for message in waiting if "timer" in message}


class Keys:
    """The rules for the `Store` of each agent in a hub."""

    def __init__(self, hub: Hub) -> None:
        self._hub = hub
        self._committed: dict[tuple[str, str], tuple[int, int]] = {}
        """The time and the version of each commit, by agent and id."""

    def read(self, mailbox: Mailbox, owner: Owner) -> Json:
        record = mailbox.store.get(owner)
        timers = [record.timers[name].view() for name in sorted(record.timers)]
        return {"version": record.version, "state": record.state, "timers": timers}

    def commit(self, policy: Policy, mailbox: Mailbox, commit: Json) -> Json:
        _check_commit(commit)
        hub, owner, identity = self._hub, commit["key"], (policy.name, commit["id"])
        timers = [Timer(spec, hub.time) for spec in commit["timers"]["set"]]
        if identity in self._committed and hub.now - self._committed[identity][0] < 1000 * ID_RETENTION_SECONDS:
            return {"id": commit["id"], "version": self._committed[identity][1], "repeated": True}
        old = mailbox.store.get(owner)
        replied = [int(post["to"][6:]) for post in commit["send"] if post["to"][:6] == "reply:" and post["to"][6:].isdigit()]
        for number in (*commit["ack"], *replied):
            self._check_held(mailbox, number, owner)
        _check_version(old.version, commit["if_version"])
        with hub.atomically(policy, commit["send"]):
            hub.ack(mailbox, [number for number in commit["ack"] if number not in replied])
            version = 0 if commit["delete"] else hub.next_number()
            if commit["delete"]:
                self._delete(mailbox, owner)
            else:
                record = Record(version, hub.time, commit.get("state", old.state), old.timers)
                self._update(mailbox, owner, record, commit["timers"]["cancel"], timers)
            for post in commit["send"]:
                hub.send(policy, mailbox, post, owner=owner)
        self._committed[identity] = (hub.now, version)
        return {"id": commit["id"], "version": version, "repeated": False}

    def _check_held(self, mailbox: Mailbox, number: int, owner: Owner) -> None:
        entry = mailbox.entries.get(number)
        if not entry or not entry.is_held:
            raise NotHeld("not_held", f"this process does not hold message {number}, so nothing was changed")
        if entry.key not in (None, owner):
            raise invalid(f"message {number} was sent to a key: set `key` in the commit to the message's `key`")

    def _update(self, mailbox: Mailbox, owner: Owner, record: Record, cancelled: Collection[str], timers: list[Timer]) -> None:
        kept = {name: timer for name, timer in record.timers.items() if name not in cancelled}
        named = {timer.spec["name"]: timer for timer in timers}
        new = {name: timer for name, timer in named.items() if name not in kept or not timer.continues(kept[name])}
        mailbox.store.check_room(owner, len(kept | new))
        self._withdraw(mailbox, owner, {*cancelled, *new})
        mailbox.store.records[owner] = replace(record, timers=kept | new)

    def _delete(self, mailbox: Mailbox, owner: Owner) -> None:
        names = mailbox.store.get(owner).timers if owner is None else _waiting_firings(mailbox, owner).values()
        self._withdraw(mailbox, owner, set(names))
        mailbox.store.records.pop(owner, None)

    def _withdraw(self, mailbox: Mailbox, owner: Owner, names: set[str]) -> None:
        for number, name in _waiting_firings(mailbox, owner).items() if names else ():
            if name in names:
                mailbox.withdraw(number)

    def _timers(self) -> Iterator[tuple[Mailbox, Owner, Timer]]:
        for mailbox in self._hub.mailboxes.values():
            for owner, record in mailbox.store.records.items() if mailbox.listens else ():
                yield from ((mailbox, owner, timer) for timer in record.timers.values())

    def next_deadline(self) -> float:
        """The time of the next firing, on the simulated clock."""
        return min((timer.wake for *_, timer in self._timers()), default=math.inf) - self._hub.epoch

    def fire(self) -> None:
        """Sends the messages of the timers that are due."""
        while due := [one for one in self._timers() if one[2].wake <= self._hub.time]:
            for mailbox, owner, timer in sorted(due, key=lambda one: one[2].wake):
                self._fire(mailbox, owner, timer)

    def _fire(self, mailbox: Mailbox, owner: Owner, timer: Timer) -> None:
        hub, name = self._hub, timer.spec["name"]
        occurrence = timer.occurrence(hub.time)
        unreported = timer.unreported + occurrence.missed
        if occurrence.due is not None:
            if timer.repeats and timer.spec["missed"] != "all" and name in _waiting_firings(mailbox, owner).values():
                unreported += 1
            elif hub.has_room_for_firing(mailbox, owner):
                self._send_firing(mailbox, owner, timer, {"name": name, "due": occurrence.due, "missed": unreported})
                unreported = 0
            else:
                timer.wake = hub.time + RETRY_MILLIS
                return
        if occurrence.next is None:
            del mailbox.store.records[owner].timers[name]
        else:
            timer.due, timer.wake, timer.unreported = occurrence.next, occurrence.next, unreported

    def _send_firing(self, mailbox: Mailbox, owner: Owner, timer: Timer, firing: Json) -> None:
        message = self._hub.new_message("cluster", "timer")
        message |= {"id": f"timer-{message['number']}", "to": mailbox.store.address(owner), "timer": firing}
        message |= {"series": f"timer {firing['name']}"} if owner is None else {"series": series_of(owner), "key": owner}
        message |= {"json": timer.spec["json"]} if "json" in timer.spec else {}
        mailbox.entries[message["number"]] = Entry(message, self._hub.now, 1000 * DEFAULT_TTL_SECONDS)

    def listing(self, mailbox: Mailbox, prefix: str) -> list[Json]:
        keys = sorted(key for key in mailbox.store.records if key is not None and key.startswith(prefix))
        records = [(key, mailbox.store.records[key]) for key in keys]
        return [
            {"key": key, "bytes": 0 if record.state is None else len(encode(record.state)), "timers": len(record.timers)}
            | self._summary(mailbox, key)
            for key, record in records
        ]

    def _summary(self, mailbox: Mailbox, owner: Owner) -> Json:
        record, address = mailbox.store.records[owner], mailbox.store.address(owner)
        counts = {"waiting": len(mailbox.addressed_to(address)), "dead_letters": self._hub.count_dead(address)}
        return {"version": record.version, "updated_at": record.updated_at, "lost": False, **counts}

    def operate(self, method: str, mailbox: Mailbox, owner: Owner, if_version: int | None, state: Any) -> Json:
        """Answers `GET`, `PUT` or `DELETE` of a state."""
        store, address = mailbox.store, mailbox.store.address(owner)
        record = store.records.get(owner)
        if record is None and method != "PUT":
            raise NotFound("not_found", f"`{address}` has no state")
        _check_version(record.version if record else None, if_version)
        if method == "GET":
            messages = [entry.view(entry.attempts + 1) for entry in mailbox.addressed_to(address)[:MESSAGES_SHOWN]]
            return {"address": address, "messages": messages, **self.read(mailbox, owner), **self._summary(mailbox, owner)}
        if method == "DELETE":
            self._delete(mailbox, owner)
            return {}
        _check_state(state)
        if owner is not None and not store.keyed:
            raise QuorateError("busy", f"agent `{store.name}` has no keys: set `keyed = true` in its spec")
        store.check_room(owner)
        store.records[owner] = Record(self._hub.next_number(), self._hub.time, state, store.get(owner).timers)
        return {"version": store.records[owner].version, "created": record is None}
