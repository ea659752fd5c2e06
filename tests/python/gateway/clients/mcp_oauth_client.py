"""Calls a tool with the official SDK's OAuth flow, knowing only the server's URL. Usage: mcp_oauth_client.py URL

It prints the authorization URL, reads the URL to which the issuer redirects, and then prints the tool's result.
"""

import asyncio
import sys
from urllib.parse import parse_qs, urlsplit

import mcp
from mcp.client.streamable_http import streamable_http_client

server = sys.argv[1]


async def sign_in(url):
    print(url, flush=True)
    return (await asyncio.to_thread(input)).strip()


class Storage:
    tokens = client = None

    async def get_tokens(self):
        return self.tokens

    async def set_tokens(self, tokens):
        self.tokens = tokens

    async def get_client_info(self):
        return self.client

    async def set_client_info(self, client):
        self.client = client


async def with_version_1():
    import httpx
    from mcp.client.auth import OAuthClientProvider
    from mcp.shared.auth import OAuthClientMetadata

    returned = {}

    async def redirect(url):
        returned.update(parse_qs(urlsplit(await sign_in(url)).query))

    async def callback():
        return returned["code"][0], returned["state"][0]

    metadata = OAuthClientMetadata(redirect_uris=["http://127.0.0.1/callback"], token_endpoint_auth_method="none")
    auth = OAuthClientProvider(server, metadata, Storage(), redirect, callback)
    async with (
        httpx.AsyncClient(auth=auth, timeout=120, trust_env=False) as http,
        streamable_http_client(server, http_client=http) as (read, write, _),
        mcp.ClientSession(read, write) as session,
    ):
        await session.initialize()
        return await session.call_tool("add", {"a": 2, "b": 3})


async def with_version_2():
    import httpx2
    from mcp.client.oauth import BrowserAuth

    visits = []

    async def visit(url):
        async with httpx2.AsyncClient(timeout=120, trust_env=False) as browser:
            await browser.get(await sign_in((await browser.get(url)).headers["Location"]))

    async def open_url(url):
        visits.append(asyncio.create_task(visit(url)))

    async with (
        httpx2.AsyncClient(auth=BrowserAuth("test", open_url=open_url), timeout=120, trust_env=False) as http,
        mcp.Client(streamable_http_client(server, http_client=http)) as client,
    ):
        return await client.call_tool("add", {"a": 2, "b": 3})


print(asyncio.run(with_version_2() if hasattr(mcp, "Client") else with_version_1()).content[0].text)
