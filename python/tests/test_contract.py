"""One suite that runs against `quorate.testing` and against a real cluster, so that the two behave alike."""

import calendar
import itertools
import logging
import os
import signal
import sys
import time
import unittest
from collections.abc import Callable, Sequence
from datetime import datetime, timezone
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar
from unittest.mock import patch

from cluster import PACKAGE, PATIENCE, Cluster, until

import quorate
from quorate import Client, Inbox, Message, Outgoing
from quorate.testing import FakeAgent, FakeCluster
from quorate.testing._cron import Cron

T = TypeVar("T")

PROGRAM = PACKAGE / "tests/contract_agent.py"
KEYED_PROGRAM = PACKAGE / "tests/keyed_agent.py"
ODD_KEYS = ["a@b.example", "eu/../a b", "grüße 你好", "+&=?#%2F", "x:*>", "line\nbreak", "ü" * 128]

numbers = itertools.count()

if TYPE_CHECKING:
    Base = unittest.TestCase
else:
    # The loader must find only the subclasses.
    Base = object


class Contract(Base):
    """Subclasses provide the cluster, and the operations that a client does not have."""

    client: Client

    def launch(self, name: str, env: dict[str, str], spec: dict[str, Any], program: Path = PROGRAM) -> None:
        raise NotImplementedError

    def end(self, name: str, how: str) -> None:
        """Applies `restart`, `crash` or `stop`."""
        raise NotImplementedError

    def until(self, what: str, look: Callable[[], T | None]) -> T:
        raise NotImplementedError

    def start(self, env: dict[str, str] | None = None, **spec: Any) -> str:
        name = f"ct-{next(numbers)}"
        self.launch(name, env or {}, spec)
        self.ask(name, "status")
        return name

    def ask(self, name: str, do: str, payload: object = None) -> Any:
        return self.client.request(name, payload, headers={"do": do}, timeout=PATIENCE, key="asked").payload

    def replace(self, name: str, how: str) -> Any:
        """Ends the agent's process, and returns the status of the next one."""
        before = self.ask(name, "status")["process"]
        self.end(name, how)
        return self.until("it is replaced", lambda: (now := self.ask(name, "status"))["process"] != before and now)

    def log(self, name: str, length: int) -> Any:
        return self.until("it is handled", lambda: len(log := self.ask(name, "status")["log"]) >= length and log)

    def inbox(self, **settings: Any) -> tuple[str, Inbox]:
        name = f"box-{next(numbers)}"
        return f"inbox:{name}", self.client.inbox(name, **settings)

    def dead(self, address: str) -> list[dict[str, Any]]:
        return self.until("it is dead", lambda: self.client.dead_letters(address.removeprefix("inbox:")))

    def take(self, inbox: Inbox) -> list[Message]:
        return self.until("it arrives", lambda: inbox.receive(10, wait_seconds=1))

    def test_a_request_gets_its_reply_with_any_payload(self) -> None:
        name = self.start()
        for payload in ("grüße", "", b"\x00\xff", {"a": [1, None]}, 0, None):
            self.assertEqual(self.ask(name, "echo", payload), payload)
        self.assertIsNone(self.ask(name, "echo", b""))
        self.assertEqual(self.ask(name, "echo", {1: (2,)}), {"1": [2]})
        with quorate.trace() as trace:
            reply = self.client.request(f"agent:{name}/1", timeout=PATIENCE)
        self.assertEqual((reply.kind, reply.sender, reply.traceparent), ("reply", f"{name}/1", trace))
        self.assertEqual(self.ask(name, "invoke", ["request", "payload", self.start(), "relayed"]), "relayed")

    def test_a_message_keeps_its_fields_and_is_deduplicated(self) -> None:
        to, inbox = self.inbox()
        first, again = (self.client.send(to, 1, id=to, key="k", headers={"a": "b"}, priority="high") for _ in range(2))
        self.assertEqual((first.repeated, first.recipients, again.repeated, again.number), (False, 1, True, first.number))
        [got] = inbox.receive(10)
        self.assertEqual((got.number, got.id, got.sender, got.to, got.kind), (first.number, to, "operator:admin", to, "message"))
        self.assertEqual((got.payload, got.key, got.headers, got.priority), (1, "k", {"a": "b"}, "high"))
        self.assertEqual((got.attempt, got.duplicate, got.transient), (1, False, False))

    def test_a_bad_address_is_refused_and_ends_a_batch(self) -> None:
        for to in ("topic:a.*", "Nobody", "queue:x", "x/0"):
            self.assertRaises(quorate.Invalid, self.client.send, to)
        for to in ("nobody", "inbox:nobody", "reply:1"):
            self.assertRaises(quorate.NotFound, self.client.send, to)
        self.assertRaises(quorate.Forbidden, self.client.send, "topic:cluster.agent")
        self.assertEqual(self.client.send("topic:nobody").recipients, 0)
        to, inbox = self.inbox()
        with self.assertRaises(quorate.NotFound) as caught:
            self.client.batch([Outgoing(to, 1), Outgoing("nobody"), Outgoing(to, 3)])
        self.assertEqual((len(caught.exception.accepted), [one.payload for one in inbox.receive(10)]), (1, [1]))

    def test_a_topic_reaches_each_subscriber_in_one_trace(self) -> None:
        names, (_, inbox) = [self.start(), self.start()], self.inbox(subscribe=["ct.done"])
        self.assertEqual(self.client.send("topic:ct.work.too.deep").recipients, 0)
        with quorate.trace() as trace:
            self.assertEqual(self.client.send("topic:ct.work.a").recipients, 2)
        done = [(one.sender, one.payload, one.traceparent) for one in itertools.islice(inbox, 2)]
        self.assertCountEqual(done, [(f"{name}/1", {"topic": "ct.work.a", "by": name}, trace) for name in names])

    def test_an_agent_reaches_only_what_its_spec_allows(self) -> None:
        (allowed, _), (other, _) = self.inbox(), self.inbox()
        name = self.start(subscribe=["market.*"], allow={"send": [allowed, "bill-*", "topic:log.>"], "read": ["news.>"]})
        sends = {allowed: 1, "topic:log.a.b": 0, "topic:ct.x": 0, "ct-nobody": "NotFound", "bill-eu": "NotFound"}
        sends |= {f"{name}/2": "NotFound", **dict.fromkeys((other, "stranger", "topic:news.a", "all"), "Forbidden")}
        self.assertEqual({to: self.ask(name, "invoke", ["send", "recipients", to]) for to in sends}, sends)
        self.assertEqual(self.ask(name, "invoke", ["subscribe", "", "news.*"]), ["ct.work.*", "market.*", "news.*"])
        self.assertEqual(self.ask(name, "invoke", ["subscribe", "", "market.>"]), "Forbidden")
        self.assertEqual(self.ask(name, "invoke", ["unsubscribe", "", "market.*"]), "Invalid")
        self.assertEqual(self.ask(name, "invoke", ["unsubscribe", "", "ct.work.*"]), ["market.*", "news.*"])

    def test_a_held_series_waits_and_a_nack_returns_it(self) -> None:
        to, inbox = self.inbox()
        self.client.batch([Outgoing(to, 1), Outgoing(to, 2), Outgoing(to, 3), Outgoing(to, "other", key="k")])
        one, _ = inbox.receive(2)
        self.assertEqual([got.payload for got in inbox.receive(10)], ["other"])
        inbox.nack(one)
        [one] = inbox.receive(10)
        self.assertEqual((one.payload, one.attempt, one.duplicate), (1, 2, True))
        rest = inbox.receive(10, ack=[one])
        self.assertEqual([(got.payload, got.attempt, got.duplicate) for got in rest], [(2, 1, True), (3, 1, False)])
        self.assertEqual(inbox.receive(10, ack=rest), [])

    def test_priority_and_delay_override_the_order(self) -> None:
        to, inbox = self.inbox()
        self.client.batch([Outgoing(to, "low", priority="low"), Outgoing(to, "normal"), Outgoing(to, "high", priority="high")])
        self.client.send(to, "in an hour", delay_seconds=3600, priority="critical")
        self.client.send(to, "soon", delay_seconds=1, priority="low")
        self.assertEqual([one.payload for one in itertools.islice(inbox, 4)], ["high", "normal", "low", "soon"])

    def test_a_missed_deadline_costs_an_attempt(self) -> None:
        to, inbox = self.inbox(mailbox={"ack_seconds": 1})
        self.client.send(to)
        self.take(inbox)
        [again] = self.take(inbox)
        self.assertEqual((again.attempt, again.duplicate), (2, True))

    def test_a_dead_letter_takes_room_until_it_is_resent_or_purged(self) -> None:
        to, inbox = self.inbox(mailbox={"max_messages": 1})
        self.client.send(to, "x")
        inbox.nack(*inbox.receive(), dead=True, reason="no")
        self.assertRaises(quorate.MailboxFull, self.client.send, to)
        self.assertEqual(self.client.resend_dead_letters(self.dead(to)[0]["number"]), 1)
        [again] = inbox.receive()
        self.assertEqual((again.payload, again.attempt, again.duplicate), ("x", 1, True))
        inbox.nack(again, dead=True)
        self.assertEqual(self.client.purge_dead_letters(all=True, name=inbox.name), 1)
        self.assertRaises(quorate.NoReply, self.client.request, to, timeout=1)
        self.assertEqual([(one["reason"], one["attempts"]) for one in self.dead(to)], [("expired", 0)])

    def test_a_failed_handler_is_undone_and_retried_before_later_messages(self) -> None:
        name = self.start(mailbox={"max_attempts": 2})
        jobs: list[object] = [{"name": "a", "by": "error", "works_at": 2}, {"name": "b", "by": "error", "works_at": 3}]
        jobs += [{"name": "c", "by": "reject", "works_at": 2}, {"name": "d"}]
        self.client.batch(Outgoing(name, job, headers={"do": "record"}) for job in jobs)
        self.assertEqual([line[:2] for line in self.log(name, 2)], [["a", 2], ["d", 1]])
        dead = [(one["mailbox"], one["reason"], one["detail"], one["attempts"]) for one in self.dead(name)]
        self.assertEqual(dead, [(name, "attempts", "ValueError: not yet", 2), (name, "rejected", "never", 1)])
        self.assertEqual([Message.of(one["message"]).payload for one in self.dead(name)], jobs[1:3])

    def test_a_message_outlasts_five_attempts_by_default(self) -> None:
        name = self.start()
        self.client.send(name, {"name": "a", "by": "error", "works_at": 6}, headers={"do": "record"})
        self.assertEqual(self.log(name, 1), [["a", 6, True]])

    def test_a_stopped_subscriber_collects_and_a_full_one_fails_the_send(self) -> None:
        name = self.start(subscribe=["news.collected"], mailbox={"max_messages": 1})
        _, inbox = self.inbox(subscribe=["news.collected"])
        self.end(name, "stop")
        self.assertEqual(self.client.send("topic:news.collected", 1).recipients, 2)
        self.assertRaises(quorate.MailboxFull, self.client.send, "topic:news.collected", 2)
        self.assertEqual([one.payload for one in inbox.receive(10)], [1])

    def test_an_exit_in_a_handler_costs_an_attempt(self) -> None:
        name = self.start()
        self.client.send(name, {"name": "a", "by": "exit", "works_at": 2}, headers={"do": "record"})
        self.assertEqual(self.log(name, 1), [["a", 2, True]])

    def test_state_survives_a_restart_and_a_crash(self) -> None:
        name = self.start()
        self.assertEqual(self.ask(name, "add", 2), 2)
        self.assertEqual(self.replace(name, "restart")["total"], 2)
        self.assertEqual(self.ask(name, "add", 3), 5)
        self.assertEqual(self.replace(name, "crash")["total"], 5)
        self.end(name, "stop")
        self.assertRaises(quorate.NotListening, self.client.send, name)

    def test_without_effect_once_a_crash_loses_the_changes_since_the_last_stop(self) -> None:
        name = self.start({"CONTRACT_LAZY": "1"})
        self.assertEqual((self.ask(name, "add", 2), self.ask(name, "invoke", ["load_checkpoint", ""])), (2, None))
        self.assertEqual(self.replace(name, "restart")["total"], 2)
        self.assertEqual(self.ask(name, "add", 3), 5)
        self.assertEqual(self.replace(name, "crash")["total"], 2)

    def test_an_agent_reads_the_configs_and_secrets_that_its_spec_names(self) -> None:
        self.client.put_config("ct-config", "first")
        self.client.put_config("ct-hidden", "other")
        self.client.put_secret("ct-secret", b"hush")
        name = self.start(configs=["ct-config"], secrets=["ct-secret"])
        self.assertEqual(self.ask(name, "invoke", ["config", "text", "ct-config"]), "first")
        self.assertEqual(self.ask(name, "invoke", ["secret", "value", "ct-secret"]), b"hush")
        self.assertEqual(self.ask(name, "invoke", ["config", "text", "ct-hidden"]), "NotFound")
        version = self.ask(name, "invoke", ["config", "version", "ct-config"])
        self.client.put_config("ct-config", "second")
        self.until("it is updated", lambda: self.ask(name, "invoke", ["config", "text", "ct-config"]) == "second")
        self.assertGreater(self.ask(name, "invoke", ["config", "version", "ct-config"]), version)


class KeyContract(Contract):
    """Adds the rules of commits, keys and timers. keyed_agent.py has the steps that `do` sends."""

    def start_keyed(self, **spec: Any) -> str:
        name = f"ct-{next(numbers)}"
        self.launch(name, {}, {"keyed": True, **spec}, KEYED_PROGRAM)
        self.do(name)
        return name

    def do(self, to: str, *steps: Sequence[object]) -> Any:
        return self.client.request(to, steps, timeout=PATIENCE).payload

    def state(self, address: str) -> Any:
        return self.client.read_state(address)["state"]

    def noted(self, address: str, length: int) -> Any:
        return self.until("it is noted", lambda: len(log := (self.state(address) or {}).get("log", [])) >= length and log)

    def timers(self, address: str) -> dict[str, Any]:
        return {timer["name"]: timer for timer in self.client.read_state(address)["timers"]}

    def has_repeated(self, address: str, timer: str) -> bool:
        return [line[0] for line in self.state(address)["log"]].count(timer) > 1

    def test_each_key_has_its_own_state_whatever_its_name(self) -> None:
        name = self.start_keyed()
        for amount, key in enumerate(ODD_KEYS):
            self.assertEqual(self.do(f"{name}@{key}", ["add", amount], ["whoami"])["key"], key)
        for amount, key in enumerate(ODD_KEYS):
            self.assertEqual(self.do(f"agent:{name}@{key}", ["add", 10]), amount + 10)
            self.assertEqual(self.state(f"{name}@{key}")["total"], amount + 10)
            self.assertEqual(self.do(name, ["read", key])["state"]["total"], amount + 10)
        self.assertEqual([one["key"] for one in self.client.keys(name)], sorted(ODD_KEYS))
        self.assertEqual([one["key"] for one in self.client.keys(name, limit=2)], sorted(ODD_KEYS)[:2])
        self.assertEqual([one["key"] for one in self.client.keys(name, prefix="eu/../a ")], ["eu/../a b"])

    def test_bad_messages_to_keys_are_refused(self) -> None:
        name, plain = self.start_keyed(keys={"max_keys": 1, "max_backlog": 2}), self.start()
        for to in (f"{name}@", f"{name}@{'ü' * 129}", f"{name}/1@a", f"{plain}@a"):
            self.assertRaises(quorate.Invalid, self.client.send, to)
        self.assertRaises(quorate.Invalid, self.client.send, f"{name}@a", priority="high")
        self.assertRaises(quorate.Invalid, self.client.send, name, key="a")
        self.client.batch(Outgoing(f"{name}@a", delay_seconds=3600) for _ in range(2))
        self.assertRaises(quorate.MailboxFull, self.client.send, f"{name}@a")
        self.assertRaises(quorate.QuotaExceeded, self.client.send, f"{name}@b")
        [key] = self.client.keys(name)
        self.assertEqual([key[field] for field in ("key", "version", "bytes", "waiting", "dead_letters")], ["a", 0, 0, 2, 0])

    def test_a_failed_handler_commits_nothing_and_keeps_the_order_of_its_key(self) -> None:
        to, inbox = self.inbox()
        key = self.start_keyed(allow={"send": [to]}) + "@a"
        for how in ("error", "exit", "reject"):
            self.client.send(key, [["note", how], ["send", to, how], ["timer", how, {"after": 3600}], ["fail", how, 2]])
        self.assertEqual(self.do(key, ["add", 1]), 1)
        self.assertEqual([line[:2] for line in self.state(key)["log"]], [["error", 2], ["exit", 2]])
        self.assertEqual([(one.sender, one.payload) for one in inbox.receive(10)], [(key, "error"), (key, "exit")])
        self.assertEqual(list(self.timers(key)), ["error", "exit"])
        self.assertEqual(self.client.read_state(key)["dead_letters"], 1)

    def test_a_refused_commit_changes_nothing(self) -> None:
        to, inbox = self.inbox()
        name = self.start_keyed(allow={"send": [to, "crm@eu/*"]}, mailbox={"max_attempts": 1}, keys={"max_timers": 1})
        refusals: list[tuple[str, list[object]]] = [
            ("NotFound", ["send", "ct-nobody"]),
            ("NotFound", ["send", "crm@eu/a"]),
            ("Forbidden", ["send", "crm@us/a"]),
            ("Invalid", ["timer", "t", {"cron": "61 * * * *"}]),
            ("Invalid", ["timer", "t", {"cron": "0 0 30 2 *"}]),
            ("Invalid", ["timer", "t", {"cron": "* * * * *", "timezone": "Mars/Olympus"}]),
            ("Invalid", ["timer", "t", {"every": 0.5}]),
            ("Invalid", ["timer", "t", {"after": -1}]),
            ("Invalid", ["timer", "t", {}]),
            ("QuotaExceeded", ["timer", "second", {"after": 0}]),
            ("TooLarge", ["grow", 1 << 20]),
        ]
        for _, step in refusals:
            self.client.send(f"{name}@a", [["add", 1], ["send", to], ["timer", "t", {"after": 0}], step])
        self.assertEqual(self.do(f"{name}@a", ["add", 0]), 0)
        self.assertEqual([one["detail"].partition(":")[0] for one in self.dead(name)], [error for error, _ in refusals])
        self.assertEqual((inbox.receive(), self.timers(f"{name}@a"), self.state(f"{name}@a")["log"]), ([], {}, []))

    def test_a_commit_is_conditional_and_has_one_effect(self) -> None:
        (to, inbox), (full, _) = self.inbox(), self.inbox(mailbox={"max_messages": 1})
        name = self.start_keyed(allow={"send": [to, full]})

        def commit(**fields: object) -> Any:
            return self.do(name, ["commit", {"key": "k", **fields}])

        first, again = (commit(id="one", if_version=0, state=[n], send=[[to, n]]) for n in (1, 2))
        self.assertEqual((first["repeated"], again), (False, {**first, "repeated": True}))
        self.assertEqual(commit(if_version=0, state=3), "PreconditionFailed")
        self.assertEqual(commit(ack=[1 << 40], state=3), "NotHeld")
        self.assertEqual(commit(state=3, send=[[to, 3], [full], [full]]), "MailboxFull")
        self.assertEqual(commit(state=3, delete=True), "Invalid")
        self.assertEqual(self.do(name, ["read", "k"]), {"version": first["version"], "state": [1], "timers": {}})
        self.assertEqual([one.payload for one in inbox.receive(10)], [1])
        self.assertGreater(commit(if_version=first["version"], send=[[full]])["version"], first["version"])
        self.assertEqual(self.state(f"{name}@k"), [1])
        self.assertEqual((commit(delete=True)["version"], self.client.keys(name)), (0, []))

    def test_a_handler_runs_again_if_its_state_or_its_message_was_taken_away(self) -> None:
        name = self.start_keyed()
        for address in (f"{name}@a", f"{name}/1"):
            self.assertEqual(self.do(address, ["interfere", 2], ["note", "conflict"], ["add", 1]), 201)
            self.assertEqual(self.do(address, ["interfere", 3], ["note", "conflicts"], ["add", 1]), 301)
            self.assertEqual(self.do(address, ["give_back"], ["note", "lost"], ["add", 1]), 302)
            conflicts, lost = self.state(address)["log"]
            self.assertEqual(conflicts, ["conflicts", 2, 4])
            # The first run commits if the message has returned to its process by then.
            self.assertIn(lost, (["lost", 2, 2], ["lost", 1, 1]))

    def test_an_operator_replaces_and_deletes_a_state(self) -> None:
        key = self.start_keyed() + "@a"
        self.assertRaises(quorate.NotFound, self.client.read_state, key)
        version = self.client.put_state(key, {"total": 5, "newer": True})
        self.assertEqual(self.do(key, ["timer", "t", {"after": 3600}], ["add", 1]), 6)
        self.assertRaises(quorate.PreconditionFailed, self.client.put_state, key, {}, if_version=version)
        self.assertRaises(quorate.PreconditionFailed, self.client.delete_state, key, if_version=version)
        found = self.client.read_state(key)
        self.assertEqual((found["address"], found["state"]), (key, {"total": 6, "log": [], "newer": True}))
        self.client.delete_state(key, if_version=found["version"])
        self.assertRaises(quorate.NotFound, self.client.delete_state, key)
        self.assertEqual((self.do(key, ["add", 1]), self.timers(key)), (1, {}))
        self.assertEqual(self.do(key, ["add", 1], ["delete"], ["add", 0]), 2)
        self.assertRaises(quorate.NotFound, self.client.read_state, key)

    def test_timers_fire_for_keys_and_replicas(self) -> None:
        name = self.start_keyed()
        for address in (f"{name}@a", f"{name}/1"):
            self.do(address, ["timer", "t-once", {"after": 0.2}, [["add", 7]]], ["timer", "t-never", {"after": 3600}])
            self.assertEqual(self.noted(address, 1), [["t-once", 0, True]])
            self.assertEqual((self.state(address)["total"], list(self.timers(address))), (7, ["t-never"]))
        self.do(f"{name}@b", ["timer", "t-every", {"every": 1}], ["timer", "t-cron", {"cron": "* * * * * *"}])
        for timer in ("t-every", "t-cron"):
            self.until("it repeats", partial(self.has_repeated, f"{name}@b", timer))

    def test_setting_or_cancelling_a_timer_withdraws_its_waiting_firing(self) -> None:
        key = self.start_keyed(mailbox={"max_attempts": 2}) + "@a"
        # With `mailbox`, a failed firing blocks its key, so the others are waiting behind the first when it commits.
        steps = [["fail", "error", 2], ["cancel_timer", "t2"], ["timer", "t3", {"after": 3600}]]
        self.do(key, ["timer", "t1", {"after": 0}, steps], *(["timer", f"t{n}", {"after": 0.001 * n}] for n in (2, 3, 4)))
        self.assertEqual([line[0] for line in self.noted(key, 2)], ["t1", "t4"])

    def test_an_identical_repeating_timer_keeps_its_schedule(self) -> None:
        key = self.start_keyed() + "@a"
        self.do(key, ["timer", "t", {"after": 7200, "every": 3600}])
        before = self.timers(key)["t"]
        self.do(key, ["timer", "t", {"every": 3600}])
        self.assertEqual(self.timers(key), {"t": {**before, "every_seconds": 3600, "cron": None, "missed": "merge"}})
        self.do(key, ["cancel_timer", "t"], ["timer", "t", {"every": 3600}])
        self.assertLess(self.timers(key)["t"]["due"], before["due"])
        self.do(key, ["timer", "t", {"every": 3600}], ["cancel_timer", "t"])
        self.assertEqual(self.timers(key), {})

    def test_keys_ask_each_other_and_a_function_routes_a_topic_to_them(self) -> None:
        name = self.start_keyed()
        self.assertEqual(self.do(f"{name}@a", ["ask", f"{name}@b", [["ask", f"{name}@c", [["add", 3]]]]]), 3)
        self.client.send("topic:ct.route", "c")
        self.until("it is routed", lambda: self.state(f"{name}@c")["total"] == 4)


class RetryContract(KeyContract):
    """Adds the rules of `retry` and of failed requests."""

    def test_a_request_that_becomes_a_dead_letter_fails_its_caller(self) -> None:
        name = self.start_keyed(mailbox={"max_attempts": 1})
        cases = [("reject", quorate.RequestRejected, "never"), ("error", quorate.RequestFailed, "ValueError: not yet")]
        for to, (how, kind, reason) in itertools.product((name, f"{name}@a"), cases):
            with self.assertRaisesRegex(quorate.NoReply, reason) as caught:
                self.do(to, ["fail", how, 2])
            self.assertIs(type(caught.exception), kind)
        self.assertEqual(len(self.dead(name)), 4)
        self.assertRaisesRegex(quorate.RequestFailed, "RequestRejected", self.do, name, ["ask", f"{name}@a", [["refuse"]]])

    def test_a_window_outlasts_the_attempts_and_then_ends(self) -> None:
        retry = {"max_delay_seconds": 1, "message_seconds": 3600, "timer_seconds": 1}
        name = self.start_keyed(mailbox={"max_attempts": 1}, retry=retry)
        self.assertEqual(self.do(f"{name}@a", ["fail", "error", 3], ["add", 1]), 1)
        self.do(f"{name}@a", ["timer", "t", {"after": 0}, [["fail", "error", 1000]]])
        self.assertEqual([one["reason"] for one in self.dead(name)], ["attempts"])

    def test_a_failed_firing_waits_for_the_delay_of_the_spec_without_blocking_its_key(self) -> None:
        key = self.start_keyed(retry={"first_delay_seconds": 3600, "max_delay_seconds": 3600}) + "@a"
        self.do(key, ["timer", "t1", {"every": 1, "after": 0}, [["fail", "error", 2]]], ["timer", "t2", {"after": 3}])
        self.assertEqual([line[0] for line in self.noted(key, 1)], ["t2"])
        self.assertGreater(self.client.read_state(key)["waiting"], 0)
        self.do(key, ["cancel_timer", "t1"])
        self.assertEqual([self.client.read_state(key)[field] for field in ("waiting", "dead_letters")], [0, 0])

    def test_dead_firings_of_one_timer_are_merged(self) -> None:
        name = self.start_keyed()
        for steps in ([["refuse"]], [["refuse"]], [["refuse"]], [["add", 1], ["refuse"]]):
            self.do(f"{name}@a", ["timer", "t", {"after": 0}, steps])
            self.until("it has fired", lambda: not self.timers(f"{name}@a"))
        self.do(f"{name}@a")
        self.assertEqual([one["message"]["timer"]["missed"] for one in self.dead(name)], [2, 0])

    def test_firings_leave_half_of_a_backlog_to_requests(self) -> None:
        key = self.start_keyed(keys={"max_backlog": 4}, retry={"first_delay_seconds": 300}) + "@a"
        self.do(key, *(["timer", f"t{n}", {"after": 0}, [["fail", "error", 2]]] for n in range(6)))
        self.until("some have fired", lambda: len(self.timers(key)) <= 4)
        self.assertEqual((self.do(key, ["add", 1]), len(self.timers(key))), (1, 4))


class Fake(RetryContract, unittest.TestCase):
    client: FakeCluster

    def setUp(self) -> None:
        self.client = FakeCluster()
        self.agents: dict[str, FakeAgent] = {}
        self.addCleanup(self.client.close)
        for patcher in (patch.dict(os.environ), patch.object(logging.getLogger("quorate"), "disabled", True)):
            patcher.start()
            self.addCleanup(patcher.stop)

    def launch(self, name: str, env: dict[str, str], spec: dict[str, Any], program: Path = PROGRAM) -> None:
        os.environ.update(env)
        self.agents[name] = self.client.start(name, program, **spec)

    def end(self, name: str, how: str) -> None:
        getattr(self.agents[name], how)()

    def until(self, what: str, look: Callable[[], T | None]) -> T:
        for _ in range(PATIENCE):
            if found := look():
                return found
            self.client.advance(1)
        self.fail(f"not within {PATIENCE} simulated seconds: {what}")


class Real(RetryContract, unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cluster = Cluster("--no-adopt")
        cls.addClassCleanup(cluster.close)
        cls.client = cluster.client

    def setUp(self) -> None:
        # A loop over an inbox would wait for ever for a message that does not come.
        signal.signal(signal.SIGALRM, lambda *_: sys.exit("the test takes too long"))
        signal.alarm(4 * PATIENCE)
        self.addCleanup(signal.alarm, 0)

    def launch(self, name: str, env: dict[str, str], spec: dict[str, Any], program: Path = PROGRAM) -> None:
        inputs = {kind: [{"name": one} for one in spec.get(kind, [])] for kind in ("configs", "secrets")}
        process = {"command": sys.executable, "args": ["-B", str(program)], "env": {**env, "PYTHONPATH": str(PACKAGE / "src")}}
        # The agents of a fake cluster count as one deployment.
        self.client.deploy({"name": name, "labels": {"quorate.deployment": "ct"}, **process, **spec, **inputs})
        self.addCleanup(self.client.remove, name)

    def end(self, name: str, how: str) -> None:
        if how == "crash":
            os.kill(self.ask(name, "status")["pid"], signal.SIGKILL)
        else:
            self.client.api("POST", f"agents/{name}/{how}")

    def until(self, what: str, look: Callable[[], T | None]) -> T:
        return until(what, look)

    def test_the_fake_computes_the_same_cron_times(self) -> None:
        key, year = self.start_keyed() + "@a", datetime.now(timezone.utc).year + 1
        # The clocks of Berlin change on the last Sundays of March and October.
        march, october = (max(week[calendar.SUNDAY] for week in calendar.monthcalendar(year, month)) for month in (3, 10))
        expressions = ["30 9 * * MON-FRI", "*/7 3-9/2 1,15 * *", "0 0 13 * fri", "0 0 29 FEB *", "15 0 12 * * 7", "@weekly"]
        expressions += ["0 8 * * SAT-SUN", "0 0 */10 * 1", f"30 2 {march} 3 *", f"*/20 2 {march} 3 *", f"30 2 {october} 10 *"]
        expressions += ["5/15 /6 * * *", "0 0 * * 1/2"]
        schedules = [{"cron": one, "timezone": zone} for one in expressions for zone in ("Europe/Berlin", "Asia/Kathmandu")]
        before = int(1000 * time.time())
        self.do(key, *(["timer", str(index), schedule] for index, schedule in enumerate(schedules)))
        found = self.client.read_state(key)
        for timer in found["timers"]:
            fake = Cron(timer["cron"], timer["timezone"]).after
            # A timer may have fired since it was set.
            self.assertIn(timer["due"], (fake(before), fake(int(1000 * time.time()))), timer)
        self.assertEqual(len(found["timers"]), len(schedules))
