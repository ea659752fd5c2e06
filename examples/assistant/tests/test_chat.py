"""Unit tests of the assistant, without a cluster. Run `python3 -m unittest discover tests` in the parent directory."""

import os
import unittest
from pathlib import Path
from unittest.mock import patch

from quorate.testing import FakeCluster

PROGRAM = Path(__file__).parent.parent / "chat.py"

# The tests use the stand-in, even in a shell that names a real model.
os.environ.pop("OPENAI_BASE_URL", None)


class Assistant(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.reminders = self.cluster.inbox("reminders", subscribe=["chat.reminders"])
        self.chat = self.cluster.start("chat", PROGRAM, keyed=True, expose="keys")

    def say(self, user: str, text: str) -> str:
        return str(self.cluster.post(f"chat@{user}", text).payload)

    def history(self, user: str) -> list[str]:
        return [turn["text"] for turn in self.cluster.get(f"chat@{user}").json()["turns"]]

    def test_each_user_has_a_conversation_that_survives_a_crash(self) -> None:
        first, other = self.say("ada", "Hello"), self.say("bob", "Hi")
        self.chat.crash()
        second = self.say("ada", "Still there?")
        self.assertEqual(self.history("ada"), ["Hello", first, "Still there?", second])
        self.assertEqual(self.history("bob"), ["Hi", other])

    def test_an_answer_is_streamed(self) -> None:
        response = self.cluster.post("chat@ada", "Hello")
        self.assertGreater(len(response.chunks), 1)
        self.assertEqual("".join(response.chunks), response.payload)

    def test_a_stopped_answer_and_a_rejected_question_leave_no_trace(self) -> None:
        with self.assertLogs("quorate"):
            self.assertEqual(self.cluster.post("chat@ada", "Hello", cancel_after=1).status, 409)
            self.assertEqual(self.cluster.post("chat@ada", "x" * 2001).status, 422)
        self.assertEqual(self.history("ada"), [])

    def test_a_failed_call_of_the_model_is_retried_and_leaves_no_trace(self) -> None:
        with patch.object(self.chat.module, "answer", side_effect=[TimeoutError(), "Hi!"]), self.assertLogs("quorate"):
            self.assertEqual(self.say("ada", "Hello"), "Hi!")
        self.assertEqual(self.history("ada"), ["Hello", "Hi!"])

    def test_a_reminder_arrives_once_and_on_time(self) -> None:
        self.assertEqual(self.say("ada", "Remind me in 2 days to call Bob"), "I will remind you to call Bob.")
        self.chat.crash()
        self.cluster.advance(2 * 86400 - 1)
        self.assertEqual(self.reminders.receive(), [])
        self.cluster.advance(86400)
        self.assertEqual(
            [one.payload for one in self.reminders.receive(10)], [{"user": "ada", "text": "It is time to call Bob."}]
        )

    def test_a_forgotten_user_gets_no_reminder(self) -> None:
        self.say("ada", "Remind me in 1 hour to stretch")
        self.say("ada", "Forget me")
        self.cluster.advance(7200)
        self.assertEqual((self.cluster.keys("chat"), self.reminders.receive()), ([], []))

    def test_with_sign_in_only_the_owner_reaches_a_conversation_through_the_gateway(self) -> None:
        with patch.object(self.chat.module, "ISSUER", "https://sso.example"):
            for headers, status in (({}, 422), ({"Quorate-Caller-Key": "bob"}, 422), ({"Quorate-Caller-Key": "zo%C3%AB"}, 200)):
                self.assertEqual(self.cluster.post("chat@zoë", "Hello", headers=headers).status, status)
                self.assertEqual(self.cluster.get("chat@zoë", headers=headers).status, status)
