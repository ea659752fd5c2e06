"""The keyed agent of the tests. A payload is a list of steps, each the name of a method and its arguments."""

import asyncio
import json
import os
import secrets
import signal
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorate import (
    Agent,
    AsyncAgent,
    Cancelled,
    Entity,
    Message,
    OutcomeUnknown,
    Outgoing,
    QuorateError,
    Read,
    Reject,
    Timer,
    _host,
    on_timer,
)
from quorate._http import Call, Transport

agent = AsyncAgent() if os.environ.get("KEYED_ASYNC") else Agent()
agent.serve_page("<p>Grüße")
calls = agent.blocking if isinstance(agent, AsyncAgent) else agent
runs: dict[int, int] = {}
faults: dict[str, str] = {}
"""The fault to inject into the next commit, by a text that the commit contains."""


@dataclass
class Account:
    total: int = 0
    log: list[Any] = field(default_factory=list)


@agent.replica
class Scripted(Entity[Account]):
    def on_message(self, message: Message) -> Any:
        """Returns the result of the last step."""
        self.message, result = message, None
        runs[message.number] = runs.get(message.number, 0) + 1
        for name, *arguments in message.payload or []:
            result = getattr(self, name)(*arguments)
        return result

    def on_read(self, request: Read) -> Any:
        if "step" not in request.query:
            return {"key": self.key, "total": self.state.total}
        name, *arguments = json.loads(request.query["step"])
        return getattr(self, name)(*arguments)

    @on_timer("t*")
    def fired(self, message: Message) -> None:
        assert message.timer
        self.state.log.append([message.timer.name, message.timer.missed, message.timer.due <= self.now()])
        self.on_message(message)

    def add(self, amount: int) -> int:
        self.state.total += amount
        return self.state.total

    def note(self, text: str) -> None:
        self.state.log.append([text, self.message.attempt, runs[self.message.number]])

    def whoami(self) -> dict[str, Any]:
        return {"key": self.key, "pid": os.getpid()}

    def timer(self, name: str, schedule: dict[str, Any], steps: object = None) -> None:
        self.set_timer(name, steps, **schedule)

    def grow(self, size: int) -> None:
        self.state.log.append("x" * size)

    def fail(self, how: str, works_at: int) -> None:
        if self.message.attempt < works_at:
            if how == "exit":
                sys.exit(1)
            raise Reject("never") if how == "reject" else ValueError("not yet")

    def refuse(self) -> None:
        raise Reject("never")

    def announce(self) -> None:
        self.emit(calls.identity().replica)

    def flood(self, chunks: int) -> None:
        for _ in range(chunks):
            self.emit("x" * 60_000)
            # Without a pause, this process would drop most chunks before they reach the gateway.
            time.sleep(0.01)

    def until_cancelled(self) -> None:
        """Returns normally, which must not lead to a commit."""
        with suppress(Cancelled):
            while True:
                self.emit("more")
                time.sleep(0.02)

    def ask(self, to: str, steps: object) -> Any:
        return calls.request(to, steps).payload

    def interfere(self, times: int) -> None:
        """Changes the state behind the handler's back."""
        if runs[self.message.number] <= times:
            calls.commit(key=self.key or None, state={"total": 100 * runs[self.message.number]})

    def give_back(self) -> None:
        """Loses the message once, as a missed deadline does."""
        if runs[self.message.number] == 1:
            agent._mailbox.nack(self.message)

    def commit(self, fields: dict[str, Any]) -> Any:
        """Makes a low-level commit, and returns its result or the class of its error."""
        send, timers = [Outgoing(*one) for one in fields.get("send", [])], [Timer(**one) for one in fields.get("set_timers", [])]
        ack = [Message(**{**vars(self.message), "number": number}) for number in fields.get("ack", [])]
        try:
            return calls.commit(**{**fields, "send": send, "set_timers": timers, "ack": ack})
        except QuorateError as error:
            return type(error).__name__

    def read(self, key: str | None) -> Any:
        return calls.read_state(key)

    def wait(self, gate: str) -> None:
        """Blocks until the test creates a file. Each run leaves a file of its own next to it."""
        Path(f"{gate}.{secrets.token_hex(8)}").write_text(self.key)
        while not Path(gate).exists():
            time.sleep(0.02)

    def until_stopping(self) -> None:
        while not agent.stopping:
            time.sleep(0.02)

    def draw(self, to: str, fault: str) -> str:
        """Stores, sends and returns a random value. The first attempt's commit suffers the fault."""
        value = secrets.token_hex(8)
        self.note(value)
        self.send(to, value)
        if self.message.attempt == 1:
            faults[value] = fault
        return value


@agent.keyed(concurrency=int(os.environ.get("KEYED_CONCURRENCY", "8")))
class Keys(Scripted):
    def on_request(self, message: Message) -> Any:
        return self.sleep(message) if "sleep" in message.headers else self.on_message(message)

    async def sleep(self, message: Message) -> Any:
        """Like `wait`, but on the event loop."""
        gate = message.headers["sleep"]
        Path(f"{gate}.{secrets.token_hex(8)}").write_text(self.key)
        while not Path(gate).exists():
            await asyncio.sleep(0.02)
        return self.on_message(message)


@agent.on("ct.route")
def route(message: Message) -> None:
    calls.send(f"{calls.identity().agent}@{message.payload}", [["add", 1]])


def with_faults(self: Transport, endpoint: str, call: Call, streams: bool) -> Any:
    fault = next((faults.pop(text) for text in list(faults) if text.encode() in (call.body or b"")), None)
    if fault == "kill before":
        os.kill(os.getpid(), signal.SIGKILL)
    response = attempt(self, endpoint, call, streams)
    if fault == "kill after":
        os.kill(os.getpid(), signal.SIGKILL)
    if fault == "lose the response":
        raise OutcomeUnknown("outcome_unknown", "the test dropped the response")
    return response


if __name__ == "__main__":
    # No test may depend on how fast it makes room in a mailbox.
    _host.FULL_MAILBOX_SECONDS = 3600
    attempt = Transport._attempt
    Transport._attempt = with_faults  # type: ignore[method-assign]
    if "KEYED_TOUCH_ON_TERM" in os.environ:
        signal.signal(signal.SIGTERM, lambda *_: Path(os.environ["KEYED_TOUCH_ON_TERM"]).touch())
    if isinstance(agent, AsyncAgent):
        asyncio.run(agent.run())
    else:
        agent.run()
