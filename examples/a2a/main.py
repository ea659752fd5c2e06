"""An A2A agent that books a trip in two turns. Each replica keeps its tasks in memory."""

from a2a.helpers import new_task_from_user_message, new_text_part
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes, create_rest_routes
from a2a.server.tasks import InMemoryTaskStore, TaskUpdater
from a2a.types import AgentCapabilities, AgentCard, AgentInterface, AgentSkill
from starlette.applications import Starlette

CARD = AgentCard(
    name="Travel agent",
    description="Pretends to book trips.",
    version="0.1.0",
    # The gateway replaces the host with its own.
    supported_interfaces=[
        AgentInterface(url="http://localhost/rpc", protocol_binding="JSONRPC", protocol_version="1.0"),
        AgentInterface(url="http://localhost/rest", protocol_binding="HTTP+JSON", protocol_version="1.0"),
    ],
    capabilities=AgentCapabilities(streaming=True),
    default_input_modes=["text/plain"],
    default_output_modes=["text/plain"],
    skills=[AgentSkill(id="book", name="Book a trip", description="Asks for a destination, and books it.", tags=["travel"])],
)


class TravelAgent(AgentExecutor):
    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        assert context.message
        task = context.current_task or new_task_from_user_message(context.message)
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        if context.current_task is None:
            await event_queue.enqueue_event(task)
            await updater.requires_input(updater.new_agent_message([new_text_part("Where to?")]))
            return
        await updater.start_work()
        await updater.add_artifact([new_text_part(f"A ticket to {context.get_user_input()}")], name="ticket")
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        assert context.task_id and context.context_id
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


handler = DefaultRequestHandler(TravelAgent(), InMemoryTaskStore(), CARD)
routes = [
    *create_agent_card_routes(CARD),
    *create_jsonrpc_routes(handler, "/rpc"),
    *create_rest_routes(handler, path_prefix="/rest"),
]
app = Starlette(routes=routes)
