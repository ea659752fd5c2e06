"""Prints each event that its webhook receives."""

from quorate import Agent, Message

agent = Agent()


@agent.on_message
def received(message: Message) -> None:
    kind = message.headers.get("x-github-event", "event")
    print(f"{kind}: {message.payload}")


if __name__ == "__main__":
    agent.run()
