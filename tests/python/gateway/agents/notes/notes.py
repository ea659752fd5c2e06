"""Writes a file for each note, and then reports its name. It knows nothing of Quorate. Usage: notes.py PROTOCOL"""

import asyncio
import os
import sys
from pathlib import Path

import uvicorn
from starlette.applications import Starlette


def note(name: str) -> str:
    Path(name).write_text(name)
    return name


def events_app():
    from starlette.responses import StreamingResponse
    from starlette.routing import Route

    async def events(triggers):
        """Waits for a file of each name in `triggers`, so that no other request or response can cause a save."""
        for name in ("one", "two", "three"):
            while not (triggers / name).exists():
                await asyncio.sleep(0.02)
            yield f"data: {note(name)}\n\n"
        # The end of the response must not be what causes the last save.
        await asyncio.Event().wait()

    def stream(request):
        return StreamingResponse(events(Path(request.query_params["triggers"])), media_type="text/event-stream")

    return Starlette(routes=[Route("/", stream)])


def mcp_server():
    from mcp.server.mcpserver import MCPServer

    server = MCPServer("notes")
    server.tool()(note)
    return server


def a2a_app():
    from a2a.helpers import new_text_message
    from a2a.server.agent_execution import AgentExecutor
    from a2a.server.request_handlers import DefaultRequestHandler
    from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
    from a2a.server.tasks import InMemoryTaskStore
    from a2a.types import AgentCapabilities, AgentCard, AgentInterface

    class Notes(AgentExecutor):
        async def execute(self, context, event_queue):
            await event_queue.enqueue_event(new_text_message(note(context.get_user_input())))

        async def cancel(self, context, event_queue):
            raise NotImplementedError

    interface = AgentInterface(url="http://localhost/rpc", protocol_binding="JSONRPC", protocol_version="1.0")
    card = AgentCard(name="Notes", supported_interfaces=[interface], capabilities=AgentCapabilities(streaming=True))
    handler = DefaultRequestHandler(Notes(), InMemoryTaskStore(), card)
    return Starlette(routes=[*create_agent_card_routes(card), *create_jsonrpc_routes(handler, "/rpc")])


if sys.argv[1] == "mcp-stdio":
    mcp_server().run()
else:
    app = {"http": events_app, "mcp": lambda: mcp_server().streamable_http_app(), "a2a": a2a_app}[sys.argv[1]]()
    uvicorn.run(app, port=int(os.environ["PORT"]), log_level="warning", timeout_graceful_shutdown=1)
