"""An agent that uses a released Python package: state, topics, requests, configs and secrets."""

from quorate import Agent, Message

agent = Agent(state={"sold": 0})


@agent.on("till.sold")
def count(message: Message) -> None:
    agent.state["sold"] += message.payload["pieces"]
    print("counted", flush=True)
    agent.send("topic:till.counted", agent.state["sold"])


@agent.on_request
def report(_: Message) -> dict[str, object]:
    return {"sold": agent.state["sold"], "config": agent.config("till-config").text, "secret": agent.secret("till-key").text}


agent.run()
