"""Unit tests of the desk, without a cluster. Run `python3 -m unittest discover tests` in the parent directory."""

import unittest
from pathlib import Path

from quorate.testing import FakeCluster

DESK = Path(__file__).parent.parent


class Desk(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.fills = self.cluster.inbox("fills", subscribe=["desk.fill"])
        self.executor = self.cluster.start("desk-executor", DESK / "executor.py")

    def test_an_order_is_filled(self) -> None:
        self.cluster.send("topic:desk.order", {"order": 1, "shares": 2, "price": 99.5})
        [fill] = self.fills.receive()
        self.assertEqual(fill.payload, {"order": 1, "filled": 1, "position": 2, "cash": -199.0})
        self.assertEqual(self.cluster.request("desk-executor").payload, 2)

    def test_an_order_without_a_price_changes_nothing_and_becomes_a_dead_letter(self) -> None:
        with self.assertLogs("quorate"):
            self.cluster.send("topic:desk.order", {"order": 1, "shares": 2})
            self.cluster.advance(20 * 60)
        self.assertEqual([letter["detail"] for letter in self.cluster.dead_letters()], ["KeyError: 'price'"])
        self.assertEqual(self.executor.state["position"], 0)

    def test_every_fifth_price_is_traded_although_the_agents_crash(self) -> None:
        analyst = self.cluster.start("desk-analyst", DESK / "analyst.py")
        ticker = self.cluster.start("desk-ticker", DESK / "ticker.py")
        for agent in (analyst, self.executor, ticker):
            self.cluster.advance(3.3)
            agent.crash()
        self.assertEqual(ticker.state["tick"], 51)
        self.assertEqual([fill.payload["filled"] for fill in self.fills.receive(100)], list(range(1, 11)))
