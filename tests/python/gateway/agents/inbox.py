"""Prints each message as a line of JSON."""

import json

from quorate import Agent

agent = Agent()


@agent.on_message
def received(message):
    data = message.payload
    body = data
    if isinstance(data, bytes):
        body = {"bytes": len(data) if len(data) > 100 else data.decode()}
    print(json.dumps({"from": message.sender, "to": message.to, "headers": message.headers, "body": body}), flush=True)


agent.run()
