"""A chat with one key for each conversation. It streams its answers, sets reminders, and forgets a user on request."""

import asyncio
import html
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from pathlib import Path
from urllib.parse import unquote

from model import Turn, answer

from quorate import AsyncAgent, Entity, Message, Read, Reject, on_timer

HERE = Path(__file__).parent
KEPT_TURNS, PROMPT_TURNS = 100, 21
MAX_CHARACTERS = 2000
MAX_REMINDERS = 10
UNIT_SECONDS = {"second": 1, "minute": 60, "hour": 3600, "day": 86400}
REMINDER = re.compile(r"remind me in (?P<count>\d{1,4}) (?P<unit>second|minute|hour|day)s? to (?P<task>.{1,500})", re.IGNORECASE)

# With these two variables, the page signs its user in.
ISSUER, CLIENT_ID = os.environ.get("OIDC_ISSUER", ""), os.environ.get("OIDC_CLIENT_ID", "")
if bool(ISSUER) != bool(CLIENT_ID):
    raise SystemExit("set both OIDC_ISSUER and OIDC_CLIENT_ID, or neither")


def page() -> str:
    text = (HERE / "page.html").read_text("utf-8").replace("/* page.js */", (HERE / "page.js").read_text("utf-8"))
    return text.replace("<body>", f'<body data-issuer="{html.escape(ISSUER)}" data-client-id="{html.escape(CLIENT_ID)}">', 1)


agent = AsyncAgent()
agent.serve_page(page())


@dataclass
class History:
    turns: list[Turn] = field(default_factory=list)
    reminders: dict[str, datetime] = field(default_factory=dict)
    """The time of each reminder, by the name of its timer."""


@agent.keyed(concurrency=100)
class Conversation(Entity[History]):
    """The history, the reply and the timers are committed together, so a stopped or failed answer leaves no trace."""

    # An update waits 120 seconds for running answers.
    handler_timeout = 110

    def on_read(self, request: Read) -> dict[str, object]:
        self.check_owner(request.headers)
        due = min(self.state.reminders.values(), default=None)
        return {"turns": self.state.turns, "next_reminder_seconds": (due - self.now()).total_seconds() if due else None}

    async def on_request(self, message: Message) -> str:
        if message.sender == "gateway":
            self.check_owner(message.headers)
        text = "" if message.payload is None else str(message.payload).strip()
        if not 1 <= len(text) <= MAX_CHARACTERS:
            raise Reject(f"Write between 1 and {MAX_CHARACTERS} characters.")
        if text.lower() == "forget me":
            self.delete()
            return "I have deleted our conversation and your reminders."
        self.state.turns.append(Turn("user", text))
        if asked := REMINDER.fullmatch(text):
            delay = timedelta(seconds=int(asked["count"]) * UNIT_SECONDS[asked["unit"].lower()])
            self.set_reminder(f"reminder-{message.number}", asked["task"], delay)
            return self.say(f"I will remind you to {asked['task']}.")
        return self.say(await answer(self.state.turns[-PROMPT_TURNS:], self.emit))

    def check_owner(self, headers: Mapping[str, str]) -> None:
        """A user's key is easy to guess. This check keeps it private even if the agent was left public by mistake."""
        if ISSUER and unquote(headers.get("quorate-caller-key", "")) != self.key:
            raise Reject("Only the signed-in owner can use this conversation.")

    def set_reminder(self, name: str, task: str, delay: timedelta) -> None:
        if len(self.state.reminders) >= MAX_REMINDERS:
            raise Reject(f"You already have {MAX_REMINDERS} reminders.")
        self.state.reminders[name] = self.now() + delay
        self.set_timer(name, task, after=delay)

    @on_timer("reminder-*")
    def remind(self, message: Message) -> None:
        assert message.timer
        self.state.reminders.pop(message.timer.name, None)
        self.send("topic:chat.reminders", {"user": self.key, "text": self.say(f"It is time to {message.payload}.")})

    def say(self, text: str) -> str:
        self.state.turns = [*self.state.turns, Turn("assistant", text)][-KEPT_TURNS:]
        return text


asyncio.run(agent.run())
