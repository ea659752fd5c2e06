"""One suite that runs against `quorate.testing` and against a real cluster, so that the two behave alike."""

import itertools
import logging
import os
import signal
import sys
import unittest
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar
from unittest.mock import patch

from cluster import PACKAGE, PATIENCE, Cluster, until

import quorate
from quorate import Client, Inbox, Message, Outgoing
from quorate.testing import FakeAgent, FakeCluster

T = TypeVar("T")

PROGRAM = PACKAGE / "tests/contract_agent.py"

numbers = itertools.count()

if TYPE_CHECKING:
    Base = unittest.TestCase
else:
    # The loader must find only the subclasses.
    Base = object


class Contract(Base):
    """Subclasses provide the cluster, and the operations that a client does not have."""

    client: Client

    def launch(self, name: str, env: dict[str, str], spec: dict[str, Any]) -> None:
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
        first, again = (self.client.send(to, n, id=to, key="k", headers={"a": "b"}, priority="high") for n in (1, 2))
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


class Fake(Contract, unittest.TestCase):
    client: FakeCluster

    def setUp(self) -> None:
        self.client = FakeCluster()
        self.agents: dict[str, FakeAgent] = {}
        self.addCleanup(self.client.close)
        for patcher in (patch.dict(os.environ), patch.object(logging.getLogger("quorate"), "disabled", True)):
            patcher.start()
            self.addCleanup(patcher.stop)

    def launch(self, name: str, env: dict[str, str], spec: dict[str, Any]) -> None:
        os.environ.update(env)
        self.agents[name] = self.client.start(name, PROGRAM, **spec)

    def end(self, name: str, how: str) -> None:
        getattr(self.agents[name], how)()

    def until(self, what: str, look: Callable[[], T | None]) -> T:
        for _ in range(PATIENCE):
            if found := look():
                return found
            self.client.advance(1)
        self.fail(f"not within {PATIENCE} simulated seconds: {what}")


class Real(Contract, unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        # A loop over an inbox would wait for ever for a message that does not come.
        signal.signal(signal.SIGALRM, lambda *_: sys.exit("the suite takes too long"))
        signal.alarm(4 * PATIENCE)
        cls.addClassCleanup(signal.alarm, 0)
        cluster = Cluster("--no-adopt")
        cls.addClassCleanup(cluster.close)
        cls.client = cluster.client

    def launch(self, name: str, env: dict[str, str], spec: dict[str, Any]) -> None:
        inputs = {kind: [{"name": one} for one in spec.get(kind, [])] for kind in ("configs", "secrets")}
        process = {"command": sys.executable, "args": ["-B", str(PROGRAM)], "env": {**env, "PYTHONPATH": str(PACKAGE / "src")}}
        self.client.deploy({"name": name, **process, **spec, **inputs})
        self.addCleanup(self.client.remove, name)

    def end(self, name: str, how: str) -> None:
        if how == "crash":
            os.kill(self.ask(name, "status")["pid"], signal.SIGKILL)
        else:
            self.client.api("POST", f"agents/{name}/{how}")

    def until(self, what: str, look: Callable[[], T | None]) -> T:
        return until(what, look)
