"""The tools of `examples/mcp` on version 1 of the SDK, over HTTP or over standard input and output."""

import os
import sys

import uvicorn
from mcp.server.fastmcp import Context, FastMCP
from pydantic import BaseModel

server = FastMCP("tools")


class Confirmation(BaseModel):
    confirmed: bool


@server.tool()
def add(a: int, b: int) -> int:
    return a + b


@server.tool()
async def count(to: int, context: Context) -> str:
    for number in range(1, to + 1):
        await context.report_progress(number, to)
    return f"counted to {to}"


@server.tool()
async def order(item: str, context: Context) -> str:
    answer = await context.elicit(f"Order {item}?", Confirmation)
    return f"ordered {item}" if answer.data.confirmed else "cancelled"


if sys.argv[1] == "mcp":
    uvicorn.run(server.streamable_http_app(), uds=os.environ["QUORATE_LISTEN_SOCKET"])
else:
    print("a banner that is not JSON", flush=True)
    server.run()
