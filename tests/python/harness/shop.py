"""The agents of a small shop. The argument chooses one: `orders` or `worker`."""

import itertools
import sys

from quorate import Agent, Message, Reject

ITEMS = ("kettle", "lamp", "notebook", "umbrella")

agent = Agent(effect_once=False)
numbers = itertools.count(1)


def place_order() -> None:
    number = next(numbers)
    agent.send("shop-worker", {"order": number, "item": ITEMS[number % len(ITEMS)]}, key=str(number % 4))
    print(f"placed order {number}")


def fill_order(message: Message) -> None:
    if "invalid" in str(message.payload):
        raise Reject("the order has no item")
    agent.send("topic:shop.sold", message.payload)
    print(f"filled {message.payload}")


if sys.argv[1] == "orders":
    agent.every(0.5)(place_order)
else:
    agent.on_message(fill_order)
    agent.on_request(lambda message: {"echo": message.payload})
agent.run()
