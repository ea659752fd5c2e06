"""Holds every fifth price against the average, asks the executor what the desk owns, and orders."""

from statistics import fmean

from quorate import Agent, Message

LIMIT = 3

agent = Agent(state={"seen": 0, "prices": []}, prefetch=20)


@agent.on("desk.price")
def analyse(message: Message) -> None:
    state, tick, price = agent.state, message.payload["tick"], message.payload["price"]
    state["seen"] += 1
    state["prices"] = [*state["prices"][-19:], price]
    if state["seen"] % 5:
        return
    position = agent.request("desk-executor", "position").payload
    buys = position < LIMIT and price < fmean(state["prices"]) or position <= -LIMIT
    order = {"order": state["seen"] // 5, "tick": tick, "shares": 1 if buys else -1, "price": price}
    agent.send("topic:desk.order", order, id=f"order-{order['order']}")


agent.run()
