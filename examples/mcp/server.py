"""An MCP server with a plain tool, one that reports progress, and one that asks the user a question."""

import asyncio
from typing import Annotated

from mcp.server.mcpserver import Context, Elicit, MCPServer, Resolve
from pydantic import BaseModel

server = MCPServer("tools")


class Confirmation(BaseModel):
    confirmed: bool


def confirm(item: str) -> Elicit[Confirmation]:
    return Elicit(f"Order {item}?", Confirmation)


@server.tool()
def add(a: int, b: int) -> int:
    """Adds two numbers."""
    return a + b


@server.tool()
async def count(to: int, context: Context) -> str:
    """Counts slowly, and reports its progress."""
    for number in range(1, to + 1):
        await context.report_progress(number, to)
        await asyncio.sleep(0.05)
    return f"counted to {to}"


@server.tool()
def order(item: str, answer: Annotated[Confirmation, Resolve(confirm)]) -> str:
    """Pretends to order an item, after the user has confirmed."""
    return f"ordered {item}" if answer.confirmed else "cancelled"


app = server.streamable_http_app()

if __name__ == "__main__":
    server.run()
