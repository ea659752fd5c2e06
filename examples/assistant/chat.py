"""An assistant with one conversation for each user. It sets reminders, and forgets a user on request."""

import asyncio
import random
import re
from dataclasses import dataclass, field
from typing import Literal

from quorate import AsyncAgent, Entity, Message, on_timer

KEPT_TURNS = 100
UNIT_SECONDS = {"second": 1, "minute": 60, "hour": 3600, "day": 86400}
REMINDER = re.compile(r"remind me in (?P<count>\d{1,4}) (?P<unit>second|minute|hour|day)s? to (?P<task>.{1,500})", re.IGNORECASE)

agent = AsyncAgent()


@dataclass
class Turn:
    role: Literal["user", "assistant"]
    text: str


@dataclass
class History:
    turns: list[Turn] = field(default_factory=list)


async def model(turns: list[Turn]) -> str:
    """Stands in for a language model: it takes a while, and the same question may get another answer."""
    await asyncio.sleep(random.uniform(0, 0.05))
    opening = random.choice(["Interesting.", "I see.", "Good point.", "Tell me more."])
    return f"{opening} You said: {random.choice([turn.text for turn in turns if turn.role == 'user'])}"


@agent.keyed(concurrency=100)
class Conversation(Entity[History]):
    """The history, the reply and the timers are committed together, so the history has exactly the answers that were sent."""

    async def on_request(self, message: Message) -> str:
        text = str(message.payload).strip()[:2000]
        if text.lower() == "forget me":
            self.delete()
            return "I have deleted our conversation and your reminders."
        self.state.turns.append(Turn("user", text))
        if asked := REMINDER.fullmatch(text):
            seconds = int(asked["count"]) * UNIT_SECONDS[asked["unit"].lower()]
            self.set_timer(f"reminder-{message.number}", asked["task"], after=seconds)
            return self.say(f"I will remind you to {asked['task']}.")
        return self.say(await model(self.state.turns))

    @on_timer("reminder-*")
    def remind(self, message: Message) -> None:
        self.send("topic:chat.reminders", {"user": self.key, "text": self.say(f"It is time to {message.payload}.")})

    def say(self, text: str) -> str:
        self.state.turns = [*self.state.turns, Turn("assistant", text)][-KEPT_TURNS:]
        return text


asyncio.run(agent.run())
