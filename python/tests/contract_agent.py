"""The agent of test_contract.py. A message's header `do` names the function that handles it."""

import os
import secrets
import sys
from typing import Any

from quorate import Agent, Message, QuorateError, Reject

agent = Agent(state={"total": 0, "log": []}, prefetch=10, effect_once=not os.environ.get("CONTRACT_LAZY"))
process = secrets.token_hex(8)


def echo(message: Message) -> Any:
    return message.payload


def add(message: Message) -> int:
    agent.state["total"] += message.payload
    return int(agent.state["total"])


def record(message: Message) -> None:
    """Fails in the way that the payload names, until the attempt that it names."""
    agent.state["log"].append([message.payload["name"], message.attempt, message.duplicate])
    if message.attempt < message.payload.get("works_at", 1):
        if message.payload["by"] == "exit":
            sys.exit(1)
        raise Reject("never") if message.payload["by"] == "reject" else ValueError("not yet")


def status(_: Message) -> dict[str, Any]:
    return {**agent.state, "process": process, "pid": os.getpid()}


def invoke(message: Message) -> Any:
    """Calls a method of the agent, and returns one field of the result, or the class of the error."""
    method, field, *args = message.payload
    try:
        result = getattr(agent, method)(*args)
    except QuorateError as error:
        return type(error).__name__
    return getattr(result, field) if field else result


@agent.on("ct.work.*")
def forward(message: Message) -> None:
    agent.send("topic:ct.done", {"topic": message.topic, "by": agent.identity().agent})


@agent.on_message
def dispatch(message: Message) -> Any:
    handlers = {handler.__name__: handler for handler in (echo, add, record, status, invoke)}
    return handlers[message.headers.get("do", "echo")](message)


agent.run()
