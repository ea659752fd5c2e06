"""A typed state comes back as it was committed, or is refused. Handlers have a time limit."""

from __future__ import annotations

import asyncio
import json
import random
import threading
import unittest
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime
from enum import Enum
from typing import Any, Literal, Union

from test_keyed_classes import WithCluster

from quorate import Entity, Message
from quorate._typed import load, save


@dataclass(frozen=True)
class User:
    text: str = ""


@dataclass(frozen=True)
class Assistant:
    text: str = ""


@dataclass(frozen=True)
class Admin(User):
    level: int = 0


class Colour(Enum):
    RED = "2026-01-02"
    BLUE = 1


# Each type with its values. Many of them have the same JSON.
LEAVES = [
    (int, [0, 1]),
    (bool, [True]),
    (float, [1.0, 0.5]),
    (str, ["1", "2026-01-02", ""]),
    (date, [date(2026, 1, 2)]),
    (datetime, [datetime(2026, 1, 2)]),
    (Colour, list(Colour)),
    (Literal["1", 1], ["1", 1]),
    (User, [User("a"), Admin("a")]),
    (Assistant, [Assistant("a")]),
    (Admin, [Admin("a", 1)]),
    (None, [None]),
]


def generate(rng, depth):
    """A random type, and a function that returns random values of it."""
    shape = rng.choice(["leaf", "union", "union", "list", "tuple", "set", "dict", "record"]) if depth else "leaf"
    if shape == "leaf":
        kind, values = rng.choice(LEAVES)
        return kind or type(None), lambda: rng.choice(values)
    (one, first), (other, second) = generate(rng, depth - 1), generate(rng, depth - 1)
    key, make_key = generate(rng, 0)
    record = make_dataclass(f"Record{rng.randrange(3)}", [("text", one)])
    return {
        "union": (Union[one, other], lambda: rng.choice([first, second])()),  # noqa: UP007
        "list": (list[one], lambda: [first() for _ in range(rng.randrange(3))]),
        "tuple": (tuple[one, other], lambda: (first(), second())),
        "set": (set[key], lambda: {make_key()}),
        "dict": (dict[key, one], lambda: {make_key(): first()}),
        "record": (record, lambda: record(first())),
    }[shape]


class RoundTrip(unittest.TestCase):
    def test_any_value_of_any_type_comes_back_or_is_refused(self):
        kept = 0
        for seed in range(2_000):
            kind, make = generate(random.Random(seed), 3)
            value = make()
            try:
                back = load(kind, json.loads(json.dumps(save(kind, value))))
            except TypeError:
                continue
            kept += 1
            self.assertEqual((repr(back), back), (repr(value), value), f"seed {seed}: {kind}")
        self.assertGreater(kept, 1_500)

    def test_an_equivalent_value_is_converted_to_its_declared_type(self):
        self.assertEqual(save(dict[str, int] | str, Counter("aa")), {"a": 2})
        self.assertEqual(save(list[dict[str, Any]] | str, ({"a": (1,)},)), [{"a": [1]}])

    def test_a_date_is_refused_in_a_field_that_would_read_it_as_another_type(self):
        for kind, value in ((str, date(2030, 1, 2)), (datetime, date(2030, 1, 2))):
            self.assertRaises(TypeError, save, kind, value)

    def test_only_ambiguous_objects_name_their_class(self):
        saved = save(list[User | Assistant], [User("a"), Assistant("b")])
        self.assertEqual(saved, [{"text": "a"}, {"text": "b", "__class__": "Assistant"}])
        with self.assertRaisesRegex(TypeError, r"`state\[0\]` is a Admin .* declare a union"):
            save(list[User], [Admin()])


@dataclass
class History:
    turns: list[User | Assistant] = field(default_factory=list)


class Handlers(WithCluster):
    def test_an_older_state_is_migrated_and_keeps_its_classes(self):
        class Chat(Entity[History]):
            def migrate_state(self, stored: Any) -> Any:
                if "lines" in stored:
                    stored["turns"] = [{"text": line} for line in stored.pop("lines")]
                return stored

            def on_request(self, message: Message) -> str:
                self.state.turns.append(Assistant(message.payload))
                return " ".join(type(turn).__name__ for turn in self.state.turns)

        self.start(Chat)
        self.cluster.put_state("x@a", {"lines": ["hi"], "newer": 1})
        self.cluster.request("x@a", "a")
        self.assertEqual(self.cluster.request("x@a", "b").payload, "User Assistant Assistant")
        self.assertEqual(set(self.state()), {"turns", "newer"})

    def test_a_handler_that_runs_too_long_fails_and_commits_nothing(self):
        cancelled, released = threading.Event(), threading.Event()
        self.addCleanup(released.set)

        class Slow(Entity[dict[str, Any]]):
            handler_timeout = 1

            def on_message(self, message: Message) -> object:
                self.state["started"] = True
                return self.hang() if message.payload == "coroutine" else released.wait()

            async def hang(self) -> None:
                try:
                    await asyncio.Event().wait()
                finally:
                    cancelled.set()

        self.start(Slow, mailbox={"max_attempts": 1})
        for how in ("coroutine", "thread"):
            self.assertIn("handler_timeout", self.failure(how))
        self.assertTrue(cancelled.wait(60))
        self.assertIsNone(self.state())
