"""Tells a price five times a second."""

import math

from quorate import Agent

agent = Agent(state={"tick": 0})


@agent.every(0.2)
def tick() -> None:
    agent.state["tick"] += 1
    number = agent.state["tick"]
    price = round(100 + 5 * math.sin(number / 7) + 2 * math.sin(number / 2), 2)
    # A process may die after it has sent this and before its checkpoint. The next one sends it again, under the same id.
    agent.send("topic:desk.price", {"tick": number, "price": price}, id=f"tick-{number}")


agent.run()
