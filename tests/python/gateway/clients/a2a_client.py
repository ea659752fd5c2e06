"""Books and cancels trips with the official SDK. Usage: a2a_client.py BINDING AGENT GATEWAY...

Each HTTP request goes to the next gateway, as it would behind a load balancer.
"""

import asyncio
import json
import os
import sys
from itertools import cycle
from urllib.parse import urlsplit

import httpx
from a2a.client import ClientConfig, create_client
from a2a.helpers import new_text_message
from a2a.types import CancelTaskRequest, GetTaskRequest, ListTasksRequest, Role, SendMessageRequest, TaskState
from a2a.utils.errors import TaskNotFoundError

binding, agent, *gateways = sys.argv[1:]
ports = cycle(urlsplit(gateway).port for gateway in gateways)
replicas = set()


async def balance(request):
    assert any(str(request.url).startswith(f"{gateway}/{agent}/") for gateway in gateways), request.url
    request.url = request.url.copy_with(port=next(ports))


async def observe(response):
    # The gateway itself answers for an unknown task.
    if response.request.method == "POST" and "Quorate-Target" in response.headers:
        replicas.add(response.headers["Quorate-Target"])


async def send(client, text, **ids):
    request = SendMessageRequest(message=new_text_message(text, role=Role.ROLE_USER, **ids))
    return [event async for event in client.send_message(request)]


async def trip(client):
    task = (await send(client, "Book a trip"))[0].task
    events = await send(client, "Oslo", task_id=task.id, context_id=task.context_id)
    booked = await client.get_task(GetTaskRequest(id=task.id))
    second = (await send(client, "Book another", context_id=task.context_id))[0].task
    cancelled = await client.cancel_task(CancelTaskRequest(id=second.id))
    listed = await client.list_tasks(ListTasksRequest(context_id=task.context_id))
    return {
        "streamed": any(event.HasField("artifact_update") for event in events),
        "ticket": booked.artifacts[0].parts[0].text,
        "states": [TaskState.Name(one.status.state) for one in (booked, cancelled)],
        "tasks_in_context": len(listed.tasks),
    }


async def main():
    headers, hooks = {"Authorization": f"Bearer {os.environ['TOKEN']}"}, {"request": [balance], "response": [observe]}
    async with httpx.AsyncClient(headers=headers, event_hooks=hooks, timeout=120, trust_env=False) as http:
        config = ClientConfig(httpx_client=http, supported_protocol_bindings=[binding])
        client = await create_client(f"{gateways[0]}/{agent}", config)
        trips = await asyncio.gather(*(trip(client) for _ in range(24)))
        try:
            unknown = await client.get_task(GetTaskRequest(id="no-such-task"))
        except TaskNotFoundError:
            unknown = "not found"
    print(json.dumps({"trips": trips, "replicas": sorted(replicas), "unknown": unknown}))


asyncio.run(main())
