"""An operator's program that uses a released Python package. The environment names the cluster and the package."""

import asyncio
import os
import sys
from pathlib import Path

from quorate import AsyncClient, Client, NotFound

SPEC = {
    "name": "till",
    "command": sys.executable,
    "args": ["-S", "-B", str(Path(__file__).with_name("agent_program.py"))],
    "env": {"PYTHONPATH": os.environ["PYTHONPATH"]},
    "subscribe": ["till.sold"],
    "allow": {"send": ["topic:till.counted"]},
    "configs": [{"name": "till-config"}],
    "secrets": [{"name": "till-key"}],
}


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"{what}: expected {expected!r}, found {found!r}")


def check_reads(client: Client) -> None:
    for agent in client.agents():
        expect("the id of a listed agent", client.agent(agent["name"])["id"], agent["id"])
    expect("the state of the paused agent", client.agent("paused")["state"], "paused")
    expect("the mailboxes of the inbox", [one["address"] for one in client.mailboxes("audit")], ["inbox:audit"])
    expect("the dead letters of the inbox", client.dead_letters("audit"), [])
    expect("the hub has statistics", bool(client.stats()), True)
    try:
        client.agent("missing")
    except NotFound:
        return
    sys.exit("reading a missing agent did not raise NotFound")


def check_agent(client: Client) -> None:
    client.put_config("till-config", "open")
    client.put_secret("till-key", "1234")
    inbox = client.inbox("till-counts", subscribe=["till.counted"])
    with client.events(kind="agent", object="till") as events:
        client.deploy(SPEC, wait=60)
        expect("the subject of the first event", next(iter(events))["name"], "till")
    client.send("topic:till.sold", {"pieces": 3})
    counted = inbox.receive(wait_seconds=30)
    expect("the agent's messages", [message.payload for message in counted], [3])
    inbox.ack(*counted)
    inbox.delete()
    with client.logs("till", follow=True) as lines:
        expect("the agent's output has its line", any(line["text"].strip() == "counted" for line in lines), True)
    # Another working directory replaces the process, so the reply comes from the saved state.
    client.deploy({**SPEC, "working_dir": "/"}, wait=60)
    expect("the agent's reply", client.request("till").payload, {"sold": 3, "config": "open", "secret": "1234"})


async def check_asyncio() -> None:
    async with AsyncClient() as client:
        expect("the reply to an asynchronous request", (await client.request("till")).payload["sold"], 3)
        await client.remove("till")


with Client() as operator:
    check_reads(operator)
    check_agent(operator)
asyncio.run(check_asyncio())
