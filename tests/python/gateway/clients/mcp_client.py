"""Uses each tool with the installed version of the official SDK. Usage: mcp_client.py MODE AGENT GATEWAY...

Each HTTP request goes to the next gateway, as it would behind a load balancer.
"""

import asyncio
import json
import os
import sys
from contextlib import asynccontextmanager
from itertools import cycle
from urllib.parse import urlsplit

import mcp
from mcp.client.streamable_http import streamable_http_client

mode, agent, *gateways = sys.argv[1:]
is_version_2 = hasattr(mcp, "Client")
httpx = __import__("httpx2" if is_version_2 else "httpx")
ports = cycle(urlsplit(gateway).port for gateway in gateways)
replicas, versions = set(), set()


async def balance(request):
    request.url = request.url.copy_with(port=next(ports))


async def observe(response):
    if response.request.method == "POST" and response.is_success:
        replicas.add(response.headers["Quorate-Target"])
        versions.add(response.request.headers.get("MCP-Protocol-Version"))


async def confirm(_context, _question):
    return mcp.types.ElicitResult(action="accept", content={"confirmed": True})


@asynccontextmanager
async def connect(http):
    transport = streamable_http_client(f"{gateways[0]}/{agent}/mcp", http_client=http)
    if is_version_2:
        async with mcp.Client(transport, mode=mode, elicitation_callback=confirm) as client:
            yield client
    else:
        async with transport as (read, write, _), mcp.ClientSession(read, write, elicitation_callback=confirm) as session:
            await session.initialize()
            yield session


async def use(http, number):
    progress = []

    async def on_progress(done, _total, _message):
        progress.append(done)

    async with connect(http) as client:
        tools = sorted(tool.name for tool in (await client.list_tools()).tools)
        results = [await client.call_tool("add", {"a": number, "b": 10})]
        results.append(await client.call_tool("count", {"to": number}, progress_callback=on_progress))
        results += [await client.call_tool("order", {"item": item}) for item in ("tea", "ink", "jam")]
    return {"tools": tools, "results": [result.content[0].text for result in results], "progress": progress}


async def main():
    headers, hooks = {"Authorization": f"Bearer {os.environ['TOKEN']}"}, {"request": [balance], "response": [observe]}
    async with httpx.AsyncClient(headers=headers, event_hooks=hooks, timeout=120, trust_env=False) as http:
        clients = await asyncio.gather(*(use(http, number) for number in (1, 2, 3)))
    print(json.dumps({"clients": clients, "replicas": sorted(replicas), "version": max(versions - {None})}))


asyncio.run(main())
