"""Fills each order once, and says what the desk owns. It is written for asyncio."""

import asyncio

from quorate import AsyncAgent, Message

agent = AsyncAgent(state={"filled": 0, "position": 0, "cash": 0.0})


@agent.on("desk.order")
async def fill(message: Message) -> None:
    state, order = agent.state, message.payload
    state["filled"] += 1
    state["position"] += order["shares"]
    state["cash"] = round(state["cash"] - order["shares"] * order["price"], 2)
    await agent.send("topic:desk.fill", {"order": order["order"], **state}, id=f"fill-{order['order']}")


@agent.on_request
async def position(_: Message) -> int:
    return int(agent.state["position"])


asyncio.run(agent.run())
