"""`Entity` classes under `quorate.testing`: typed states, the choice of handlers, and timers on the simulated clock."""

from __future__ import annotations

import unittest
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from enum import Enum
from typing import Any, Literal, TypedDict
from zoneinfo import ZoneInfo

import quorate
from quorate import Agent, AsyncAgent, Entity, Message, Timer, on_timer
from quorate._typed import dump, load
from quorate.testing import FakeAgent, FakeCluster

BERLIN = ZoneInfo("Europe/Berlin")


class Tier(Enum):
    FREE = 1
    PAID = 2


@dataclass(frozen=True)
class Card:
    digits: str = ""


@dataclass(frozen=True)
class Invoice:
    day: date | None = None


class Address(TypedDict):
    since: datetime


@dataclass
class Customer:
    tier: Tier = Tier.FREE
    mood: Literal["good", "bad"] = "good"
    payment: Card | Invoice | None = None
    visits: dict[int, tuple[str, float]] = field(default_factory=dict)
    tags: set[str] = field(default_factory=set)
    address: Address | None = None
    referred: list[Customer] = field(default_factory=list)


@dataclass
class Named:
    name: str


class Alarms(Entity[dict[str, Any]]):
    """Sets the timer that a request describes, and records its firings in Berlin's time."""

    def on_request(self, message: Message) -> None:
        self.set_timer("alarm", **message.payload)

    @on_timer("alarm")
    def ring(self, message: Message) -> None:
        assert message.timer
        self.state.setdefault("rang", []).append([f"{message.timer.due.astimezone(BERLIN):%d %H:%M%z}", message.timer.missed])


class WithCluster(unittest.TestCase):
    def start(self, kind: type[Entity[Any]], now: datetime | None = None, **spec: Any) -> FakeAgent:
        def program() -> AsyncAgent:
            agent = AsyncAgent()
            agent.keyed()(kind)
            return agent

        self.cluster = FakeCluster(now=now)
        self.addCleanup(self.cluster.close)
        return self.cluster.start("x", program, keyed=True, **spec)

    def state(self, key: str = "a") -> Any:
        return self.cluster.read_state(f"x@{key}")["state"]

    def failure(self, payload: object = None) -> str:
        """Sends a message whose attempts all fail, and returns the reason."""
        with self.assertLogs("quorate"):
            self.cluster.send("x@a", payload)
            self.cluster.advance(86400 + 600)
        return str(self.cluster.dead_letters()[-1]["detail"])


class TypedStates(WithCluster):
    def test_values_keep_their_types(self) -> None:
        address = Address(since=datetime(2030, 1, 2, tzinfo=timezone.utc))
        customer = Customer(Tier.PAID, "bad", Invoice(date(2030, 1, 2)), {7: ("a", 1.5)}, {"b", "a"}, address, [Customer()])
        self.assertEqual(load(Customer, dump(customer)), customer)
        self.assertEqual([dump(customer)[name] for name in ("tier", "visits", "tags")], [2, {"7": ["a", 1.5]}, ["a", "b"]])

    def test_an_error_names_the_field(self) -> None:
        cases: list[tuple[Any, object, str]] = [
            (Customer, {"referred": [{"tier": 3}]}, r"`state.referred\[0\].tier` must be Tier"),
            (Customer, {"mood": "fine"}, "`state.mood` must be"),
            (Customer, {"visits": {"x": ["a", 1]}}, "a key of state.visits` must be int"),
            (Customer, {"visits": {"1": ["a"]}}, "must have 2 items"),
            (Customer, {"address": {"since": 5}}, "`state.address.since` must be datetime"),
            (Named, {}, "`state.name` is missing"),
            (list[bytes], ["a"], "unsupported type"),
        ]
        for kind, stored, words in cases:
            self.assertRaisesRegex(TypeError, words, load, kind, stored)

    def test_a_state_that_could_not_be_loaded_again_is_not_committed(self) -> None:
        class Careless(Entity[Customer]):
            def on_message(self, message: Message) -> None:
                self.state.mood = message.payload

        self.start(Careless)
        self.assertIn("`state.mood` must be", self.failure("fine"))
        self.cluster.send("x@a", "bad")
        self.assertEqual(self.state()["mood"], "bad")

    def test_a_class_can_create_and_migrate_its_state(self) -> None:
        class Greeter(Entity[Named]):
            def initial_state(self) -> Named:
                return Named(self.key)

            def decode_state(self, stored: Any) -> Named:
                return super().decode_state({"name": stored["nick"]} if "nick" in stored else stored)

            async def on_request(self, message: Message) -> Named:
                return self.state

        self.start(Greeter)
        self.cluster.put_state("x@old", {"nick": "Ada"})
        for key, name in (("new", "new"), ("old", "Ada")):
            self.assertEqual((self.cluster.request(f"x@{key}").payload, self.state(key)), ({"name": name}, {"name": name}))


class Handlers(WithCluster):
    def test_mistakes_in_a_class_fail_at_startup(self) -> None:
        class Nameless(Entity[Named]):
            pass

        class Homeless(Entity[Address]):
            pass

        class Demanding(Alarms):
            def __init__(self, name: str) -> None:
                self.name = name

        def crowded() -> Agent:
            agent = Agent()
            agent.keyed(concurrency=0)(Alarms)
            return agent

        for kind, words in ((Nameless, "initial_state"), (Homeless, "initial_state"), (Demanding, "no arguments")):
            self.assertRaisesRegex(TypeError, words, self.start, kind)
        self.assertRaisesRegex(TypeError, "subclass of", self.start, Named)
        self.assertRaisesRegex(ValueError, "between 1 and 1000", self.cluster.start, "y", crowded)
        self.assertRaisesRegex(TypeError, "name of a timer", on_timer, crowded)
        self.assertRaisesRegex(TypeError, "time zone", Timer, "t", at=datetime.fromisoformat("2030-01-01"))
        self.assertRaisesRegex(TypeError, "no option `delay`", Timer, "t", delay=1)

    def test_the_most_specific_method_gets_a_timer(self) -> None:
        class Picky(Alarms):
            def on_request(self, message: Message) -> None:
                for name in message.payload:
                    self.set_timer(name, after=0)

            @on_timer("a*")
            @on_timer("b")
            def short(self, message: Message) -> None:
                self.state["short"] = self.state.get("short", 0) + 1

            @on_timer("ab*")
            def long(self, message: Message) -> None:
                self.state["long"] = message.timer and message.timer.name

        self.start(Picky)
        with self.assertLogs("quorate"):
            self.cluster.request("x@a", ["alarm", "abc", "ax", "b", "bc"])
        self.assertEqual((self.state()["short"], self.state()["long"], len(self.state()["rang"])), (2, "abc", 1))
        self.assertEqual([one["detail"] for one in self.cluster.dead_letters()], ["Picky has no handler for the timer `bc`"])

    def test_effects_that_cannot_be_committed_raise(self) -> None:
        leaked: list[Entity[Any]] = []

        class Leaky(Alarms):
            def on_message(self, message: Message) -> None:
                leaked.append(self)
                self.delete()
                self.set_timer("alarm", after=1)

        self.start(Leaky)
        self.assertIn("cannot set a timer after `delete`", self.failure())
        self.assertRaisesRegex(RuntimeError, "already returned", leaked[0].send, "x@b")

    def test_coroutines_of_several_keys_wait_for_each_other(self) -> None:
        def program() -> AsyncAgent:
            agent = AsyncAgent()

            @agent.keyed()
            class Countdown(Entity[dict[str, Any]]):
                async def on_request(self, message: Message) -> str:
                    return self.key + ("" if self.key == "0" else (await agent.request(f"x@{int(self.key) - 1}")).payload)

            return agent

        with FakeCluster() as cluster:
            cluster.start("x", program, keyed=True)
            self.assertEqual(cluster.request("x@3").payload, "3210")


class Timers(WithCluster):
    def test_a_timer_at_a_time_uses_the_simulated_clock(self) -> None:
        class Tomorrow(Alarms):
            def on_request(self, message: Message) -> None:
                self.set_timer("alarm", at=self.now() + timedelta(days=1), every=timedelta(hours=1))

        self.start(Tomorrow, datetime(2030, 1, 1, 9, tzinfo=BERLIN))
        self.cluster.request("x@a")
        self.cluster.advance(86400 - 0.001)
        self.assertEqual(self.state(), {})
        self.cluster.advance(3600.001)
        self.assertEqual(self.state()["rang"], [["02 09:00+0100", 0], ["02 10:00+0100", 0]])
        self.assertEqual(self.cluster.now(), datetime(2030, 1, 2, 10, tzinfo=BERLIN))

    def test_cron_follows_the_changes_of_the_clocks(self) -> None:
        for month, day, cron, expected in (
            (3, 28, "30 2 * * *", ["29 03:00+0200", "30 02:30+0200"]),
            (3, 28, "*/60 2 * * *", ["30 02:00+0200"]),
            (10, 24, "30 2 * * *", ["25 02:30+0200", "26 02:30+0100"]),
            (10, 24, "*/60 2 * * *", ["25 02:00+0200", "25 02:00+0100", "26 02:00+0100"]),
        ):
            self.start(Alarms, datetime(2026, month, day, 12, tzinfo=BERLIN))
            self.cluster.request("x@a", {"cron": cron, "timezone": "Europe/Berlin"})
            self.cluster.advance(2 * 86400)
            self.assertEqual([due for due, _ in self.state()["rang"]], expected)

    def test_firings_that_a_stopped_agent_missed_follow_the_policy(self) -> None:
        schedules: list[dict[str, object]] = [{"every": 3600}, {"cron": "0 * * * *"}]
        for schedule in schedules:
            agent = self.start(Alarms, datetime(2030, 1, 1, tzinfo=BERLIN))
            for missed in ("merge", "skip", "all"):
                self.cluster.request(f"x@{missed}", {**schedule, "missed": missed})
            agent.stop()
            self.cluster.advance(3.5 * 3600)
            agent.restart()
            self.cluster.advance(1800)
            self.assertEqual(self.state("merge")["rang"], [["01 03:00+0100", 2], ["01 04:00+0100", 0]])
            self.assertEqual(self.state("skip")["rang"], [["01 04:00+0100", 3]])
            self.assertEqual(self.state("all")["rang"], [[f"01 0{hour}:00+0100", 0] for hour in (1, 2, 3, 4)])

    def test_a_failed_firing_is_retried_for_a_day_unless_the_spec_sets_the_attempts(self) -> None:
        class Broken(Alarms):
            def ring(self, message: Message) -> None:
                raise ConnectionError

        cases: list[tuple[dict[str, Any], int]] = [({}, 86400), ({"mailbox": {"ack_seconds": 10}}, 86400)]
        cases += [({"mailbox": {"max_attempts": 4}}, 7)]
        for spec, seconds in cases:
            self.start(Broken, **spec)
            with self.assertLogs("quorate"):
                self.cluster.request("x@a", {"after": 0})
                self.cluster.advance(seconds - 1)
                self.assertEqual(self.cluster.dead_letters(), [])
                self.cluster.advance(301)
            self.assertEqual(len(self.cluster.dead_letters()), 1)

    def test_features_that_are_not_simulated_fail_the_test(self) -> None:
        self.assertRaisesRegex(NotImplementedError, "expire_seconds", self.start, Alarms, keys={"expire_seconds": 1})
        self.assertRaises(quorate.Invalid, self.start, Alarms, keys={"max_key": 1})
        self.start(Alarms)
        with self.assertLogs("quorate"), self.assertRaisesRegex(NotImplementedError, "in cron expressions"):
            self.cluster.request("x@a", {"cron": "0 0 L * *"})
