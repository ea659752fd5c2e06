"""Keyed agents in real processes: crashes around the commit, concurrency, long handlers and shutdown."""

import asyncio
import itertools
import os
import signal
import sys
import tempfile
import unittest
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import PACKAGE, PATIENCE, Cluster, until

import quorate
from quorate import AsyncClient, Client, Outgoing

numbers = itertools.count()

cluster: Cluster
client: Client


def setUpModule() -> None:
    global cluster, client
    cluster = Cluster("--no-adopt")
    unittest.addModuleCleanup(cluster.close)
    client = cluster.client


def do(to: str, *steps: list[object], **headers: str) -> Any:
    return client.request(to, steps, timeout=PATIENCE, headers=headers).payload


def state(address: str) -> Any:
    return client.read_state(address)["state"]


class Keys(unittest.TestCase):
    def setUp(self) -> None:
        self.name = f"ct-{next(numbers)}"
        self.inbox, self.to = client.inbox(self.name), f"inbox:{self.name}"
        self.gate = Path(tempfile.mkdtemp(dir=cluster.home), "gate")
        self.pool = ThreadPoolExecutor(16)
        self.addCleanup(self.pool.shutdown, wait=False)

    def start(self, env: dict[str, str] | None = None, **spec: Any) -> int:
        """Returns the process id of a replica."""
        env = {**(env or {}), "PYTHONPATH": str(PACKAGE / "src")}
        process = {"command": sys.executable, "args": ["-B", str(PACKAGE / "tests/keyed_agent.py")], "env": env}
        client.deploy({"name": self.name, "keyed": True, "allow": {"send": [self.to]}, **process, **spec})
        self.addCleanup(client.remove, self.name)
        self.addCleanup(self.gate.touch)
        return int(do(self.name, ["whoami"])["pid"])

    def key(self, key: object) -> str:
        return f"{self.name}@{key}"

    def arrivals(self) -> list[str]:
        """The key of each run of a handler that has reached the gate."""
        return sorted(file.read_text() for file in self.gate.parent.glob("gate.*"))

    def hold(self, key: str, *steps: list[object], on_loop: bool = False) -> Future[Any]:
        """Starts a request whose handler waits at the gate, and returns once it is there."""
        if on_loop:
            reply = self.pool.submit(do, self.key(key), *steps, sleep=str(self.gate))
        else:
            reply = self.pool.submit(do, self.key(key), ["wait", str(self.gate)], *steps)
        until("the handler waits", lambda: key in self.arrivals())
        return reply

    def test_a_random_handler_has_one_effect_whatever_happens_to_its_commit(self) -> None:
        self.start()
        for fault, attempt in (("kill before", 2), ("kill after", 1), ("lose the response", 1)):
            with self.subTest(fault):
                value = do(self.key(fault), ["draw", self.to, fault])
                # This waits for the next process, which would get a repeat first.
                self.assertEqual(do(self.key(fault), ["add", 1]), 1)
                self.assertEqual(state(self.key(fault))["log"], [[value, attempt, 1]])
                sent = self.inbox.receive(10)
                self.assertEqual([one.payload for one in sent], [value])
                self.inbox.ack(*sent)

    def test_slow_and_failing_keys_delay_only_themselves(self) -> None:
        self.start({"KEYED_ASYNC": "1", "KEYED_CONCURRENCY": "3"}, mailbox={"max_attempts": 1000})
        slow = [self.hold("blocking", ["add", 1]), self.hold("awaiting", ["add", 1], on_loop=True)]
        client.send(self.key("failing"), [["fail", "error", 1000]])
        client.batch(Outgoing(self.key(key), [["add", 10]]) for key in ("blocking", "awaiting", "failing"))
        client.batch(Outgoing(self.key(n % 10), [["add", n]]) for n in range(30))
        self.assertEqual(sum(do(self.key(n), ["add", 0]) for n in range(10)), sum(range(30)))
        self.assertEqual([state(self.key(key)) for key in ("blocking", "awaiting", "failing")], [None] * 3)
        self.gate.touch()
        self.assertEqual([reply.result() for reply in slow], [1, 1])
        self.assertEqual([do(self.key(key), ["add", 0]) for key in ("blocking", "awaiting")], [11, 11])

    def test_no_more_keys_run_than_the_concurrency_allows(self) -> None:
        self.start({"KEYED_CONCURRENCY": "3"})
        client.batch(Outgoing(self.key(n), [["wait", str(self.gate)], ["add", 1]]) for n in range(10))
        until("three handlers wait", lambda: len(self.arrivals()) >= 3)
        self.assertRaises(quorate.NoReply, client.request, self.key("late"), timeout=1)
        self.assertEqual(len(self.arrivals()), 3)
        self.gate.touch()
        self.assertEqual([do(self.key(n), ["add", 0]) for n in range(10)], [1] * 10)

    def test_a_long_handler_keeps_its_message(self) -> None:
        self.start(mailbox={"ack_seconds": 6})
        reply = self.hold("slow", ["note", "done"])
        do(self.key("clock"), ["timer", "t", {"after": 8}])
        until("the deadline has passed", lambda: state(self.key("clock"))["log"])
        self.gate.touch()
        reply.result()
        self.assertEqual((self.arrivals(), state(self.key("slow"))["log"]), (["slow"], [["done", 1, 1]]))

    def test_a_message_that_returns_while_its_handler_runs_is_not_handled_twice(self) -> None:
        # Without the default `retry`, a message returns at once.
        self.start(mailbox={"max_attempts": 4})
        reply = self.pool.submit(do, self.key("a"), ["give_back"], ["wait", str(self.gate)], ["add", 1])
        until("the handler waits", self.arrivals)
        # The mailbox delivers the oldest message first, so the other one has returned by now.
        do(self.key("b"))
        self.gate.touch()
        self.assertEqual((reply.result(), do(self.key("a"), ["add", 0]), self.arrivals()), (1, 1, ["a"]))

    def test_a_purge_frees_a_key_whose_handler_hangs(self) -> None:
        self.start()
        client.send(self.key("a"), [["wait", str(self.gate)], ["add", 10]])
        until("the handler waits", self.arrivals)
        client.purge_mailbox(self.key("a"))
        self.assertEqual(do(self.key("a"), ["add", 1]), 1)
        self.gate.touch()
        self.assertEqual(do(self.key("a"), ["add", 1]), 2)

    def test_a_purge_cancels_a_hung_coroutine_and_frees_its_place(self) -> None:
        self.start({"KEYED_ASYNC": "1", "KEYED_CONCURRENCY": "1"}, mailbox={"ack_seconds": 6})
        self.hold("a", ["add", 10], on_loop=True)
        client.purge_mailbox(self.key("a"))
        self.assertEqual(do(self.key("a"), ["add", 1]), 1)

    def test_the_programs_own_sigterm_handler_is_called_too(self) -> None:
        os.kill(self.start({"KEYED_TOUCH_ON_TERM": str(self.gate)}), signal.SIGTERM)
        until("it has been called", self.gate.exists)

    def test_sigterm_lets_running_handlers_commit(self) -> None:
        pid = self.start({"KEYED_ASYNC": "1"})
        steps: list[list[object]] = [["until_stopping"], ["note", "done"], ["whoami"]]
        replies = [self.hold("blocking", *steps), self.hold("awaiting", *steps, on_loop=True)]
        os.kill(pid, signal.SIGTERM)
        self.gate.touch()
        self.assertEqual([reply.result()["pid"] for reply in replies], [pid, pid])
        self.assertEqual([state(self.key(key))["log"] for key in ("blocking", "awaiting")], [[["done", 1, 1]]] * 2)
        self.assertNotEqual(do(self.key("next"), ["whoami"])["pid"], pid)

    def test_a_commit_waits_for_room_without_running_the_handler_again(self) -> None:
        self.start()
        client.inbox(self.name, mailbox={"max_messages": 1})
        client.send(self.to, "first")
        self.gate.touch()
        reply = self.hold("a", ["note", "sent"], ["send", self.to, "second"])
        self.assertRaises(quorate.NoReply, client.request, self.key("a"), timeout=1)
        self.inbox.ack(*self.inbox.receive())
        reply.result()
        self.assertEqual([one.payload for one in self.inbox.receive(10)], ["second"])
        self.assertEqual(state(self.key("a"))["log"], [["sent", 1, 1]])

    def test_replicas_share_keys_through_a_crash_without_losing_an_update(self) -> None:
        pid = self.start(replicas=2)
        client.batch(Outgoing(self.key(n % 20), [["add", 1], ["send", self.key("sum"), [["add", 1]]]]) for n in range(60))
        os.kill(pid, signal.SIGKILL)
        self.assertEqual([do(self.key(n), ["add", 0]) for n in range(20)], [3] * 20)
        self.assertEqual(do(self.key("sum"), ["add", 0]), 60)

    def test_a_large_state_and_many_keys_are_read_with_asyncio(self) -> None:
        self.start()
        do(self.key("large"), ["grow", 900_000])
        self.assertEqual(do(self.key("large"), ["add", 1]), 1)
        client.batch(Outgoing(self.key(f"many/{n:03}"), delay_seconds=3600) for n in range(600))

        async def read() -> tuple[int, int, int]:
            async with AsyncClient(directory=cluster.directory) as other:
                large = await other.read_state(self.key("large"))
                listed, first = await other.keys(self.name, prefix="many/"), await other.keys(self.name, limit=550)
                return len(large["state"]["log"][0]), len({one["key"] for one in listed}), len(first)

        self.assertEqual(asyncio.run(read()), (900_000, 600, 550))

    def test_a_replica_answers_a_transient_request_after_its_commit(self) -> None:
        self.start()
        self.assertEqual(client.request(f"{self.name}/1", [["add", 2]], transient=True, timeout=PATIENCE).payload, 2)
        self.assertEqual(state(f"{self.name}/1")["total"], 2)
