"""What only `quorate.testing` has: the simulated clock, the loading of programs, and its refusals."""

import asyncio
import subprocess
import sys
import threading
import unittest
from unittest.mock import patch

from cluster import PACKAGE

import quorate
from quorate import Agent, AsyncAgent, Message
from quorate.testing import FakeCluster


def ticker() -> Agent:
    agent = Agent(state={"ticks": 0}, effect_once=False)

    @agent.every(60)
    def tick() -> None:
        agent.state["ticks"] += 1

    return agent


def relay() -> AsyncAgent:
    """Asks the agents that the payload lists, all at once."""
    agent = AsyncAgent()

    @agent.on_request
    async def ask(message: Message) -> object:
        if message.payload == "exit" and message.attempt == 1:
            sys.exit(1)
        if not isinstance(message.payload, list):
            return message.attempt
        return [reply.payload for reply in await asyncio.gather(*map(agent.request, message.payload))]

    return agent


class Simulation(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)

    def test_the_package_does_not_import_it(self) -> None:
        subprocess.run([sys.executable, "-c", "import quorate, sys; assert 'quorate.testing' not in sys.modules"], check=True)

    def test_time_passes_only_on_request(self) -> None:
        agent = self.cluster.start("ticker", ticker)
        self.cluster.advance(3599)
        self.assertEqual(agent.state["ticks"], 60)
        agent.checkpoint()
        self.assertRaises(quorate.NoReply, self.cluster.request, "ticker", timeout=121)
        self.assertEqual(agent.state["ticks"], 63)
        agent.crash()
        self.assertEqual(agent.state["ticks"], 61)

    def test_asynchronous_agents_ask_each_other_and_leave_no_thread(self) -> None:
        for name in ("r-a", "r-b", "r-c"):
            self.cluster.start(name, relay)
        self.assertEqual(self.cluster.request("r-a", ["r-b", "r-c", "r-b"]).payload, [1, 1, 1])
        self.assertEqual(self.cluster.request("r-a", "exit").payload, 2)
        with self.assertLogs("quorate") as logs:
            self.assertRaises(quorate.NoReply, self.cluster.request, "r-a", ["r-a"])
        self.assertIn("did not reply in time", logs.output[0])
        self.cluster.close()
        self.assertNotIn("quorate-testing", [thread.name for thread in threading.enumerate()])

    def test_the_module_of_a_program_can_be_patched(self) -> None:
        agent = self.cluster.start("ct", PACKAGE / "tests/contract_agent.py")
        with patch.object(agent.module, "process", "patched"):
            self.assertEqual(self.cluster.request("ct", headers={"do": "status"}).payload["process"], "patched")

    def test_a_program_must_create_one_new_agent(self) -> None:
        self.assertRaisesRegex(TypeError, "has 0 agents", self.cluster.start, "x", PACKAGE / "tests/cluster.py")
        self.assertRaises(FileNotFoundError, self.cluster.start, "x", "missing.py")
        self.assertRaises(quorate.NotFound, self.cluster.send, "x")
        first = self.cluster.start("x", ticker).agent
        self.assertRaisesRegex(TypeError, "reuses", self.cluster.start, "y", lambda: first)
        self.assertRaisesRegex(ValueError, "already started", self.cluster.start, "x", ticker)

    def test_what_is_not_simulated_fails_the_test_even_from_a_handler(self) -> None:
        self.cluster.start("ct", PACKAGE / "tests/contract_agent.py")
        self.assertRaises(NotImplementedError, self.cluster.send, "ct", transient=True)
        self.assertRaises(NotImplementedError, self.cluster.deploy, {"name": "x"})
        with self.assertLogs("quorate"), self.assertRaisesRegex(NotImplementedError, "/v1/agents/ct-web"):
            self.cluster.send("ct", ["call", "", "ct-web"], headers={"do": "invoke"})

    def test_endless_loops_end_with_an_error(self) -> None:
        def echo() -> Agent:
            agent = Agent()
            agent.on_message(lambda _: agent.send("echo"))
            return agent

        self.assertRaises(TimeoutError, next, iter(self.cluster.inbox("empty")))
        self.cluster.start("echo", echo)
        with patch("quorate.testing._scheduler.MAX_ROUNDS", 100):
            self.assertRaisesRegex(RuntimeError, "echo did not become idle", self.cluster.send, "echo")
