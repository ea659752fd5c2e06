"""Sends each line of its input to `agents/notes` with an official SDK, and prints the answer.

Usage: notes_client.py mcp|a2a|a2a-stream URL
"""

import asyncio
import os
import sys

kind, url = sys.argv[1:]
options = {"headers": {"Authorization": f"Bearer {os.environ['TOKEN']}"}, "timeout": 120, "trust_env": False}


async def names():
    while line := await asyncio.to_thread(sys.stdin.readline):
        yield line.strip()


async def with_mcp():
    import httpx2
    import mcp
    from mcp.client.streamable_http import streamable_http_client

    async with httpx2.AsyncClient(**options) as http, mcp.Client(streamable_http_client(url, http_client=http)) as client:
        async for name in names():
            print((await client.call_tool("note", {"name": name})).content[0].text, flush=True)


async def with_a2a():
    import httpx
    from a2a.client import ClientConfig, create_client
    from a2a.helpers import new_text_message
    from a2a.types import Role, SendMessageRequest

    async with httpx.AsyncClient(**options) as http:
        client = await create_client(url, ClientConfig(httpx_client=http, streaming=kind == "a2a-stream"))
        async for name in names():
            async for event in client.send_message(SendMessageRequest(message=new_text_message(name, role=Role.ROLE_USER))):
                print(event.message.parts[0].text, flush=True)


asyncio.run(with_mcp() if kind == "mcp" else with_a2a())
