"""An agent of test_package.py with its own loop: a graph of steps that resumes after a crash or a move.

Each node changes the state and names the next node. A checkpoint follows each one. The nodes stand for calls of a model,
and need no network.
"""

import os
import time
from collections.abc import Callable
from typing import Any

from quorate import Agent

State = dict[str, Any]

END = "end"


def plan(state: State) -> str:
    state["open"] = ["what it is", "who needs it", "what it costs", "what can go wrong"]
    return "research"


def research(state: State) -> str:
    time.sleep(float(os.environ.get("THINK_SECONDS", "3")))
    state["notes"].append(f"I have looked into {state['open'].pop(0)}.")
    return "review"


def review(state: State) -> str:
    return "research" if state["open"] else "write"


def write(state: State) -> str:
    state["report"] = " ".join(state["notes"])
    return END


NODES: dict[str, Callable[[State], str]] = {node.__name__: node for node in (plan, research, review, write)}

with Agent(state={"next": "plan", "steps": 0, "notes": []}) as agent:
    state = agent.state
    print(f"begins at `{state['next']}` after {state['steps']} steps", flush=True)
    while state["next"] != END and not agent.stopping:
        node = state["next"]
        state["next"] = NODES[node](state)
        state["steps"] += 1
        agent.save()
        print(f"step {state['steps']}: {node}", flush=True)
    if state["next"] == END:
        print(state["report"], flush=True)
        agent.send("topic:graph.done", {"report": state["report"], "steps": state["steps"]}, id="report")
