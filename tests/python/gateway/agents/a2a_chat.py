"""An A2A agent for versions 1.0 and 0.3, which counts the messages of each conversation in memory.

It answers `task` with a task, and other texts with a message. For a path, it works on a task until that file exists.
With `PER_CALLER`, each caller has tasks of its own. With `ON_DISK`, the counts and the tasks are files in its home.
"""

import asyncio
import os
from collections import Counter
from pathlib import Path

import uvicorn
from a2a.helpers import new_task_from_user_message, new_text_message, new_text_part
from a2a.server.agent_execution import AgentExecutor
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes, create_rest_routes
from a2a.server.tasks import InMemoryTaskStore, TaskUpdater
from a2a.types import AgentCapabilities, AgentCard, AgentInterface, Task
from starlette.applications import Starlette

CARD = AgentCard(
    name="Chat",
    supported_interfaces=[
        AgentInterface(url="http://localhost/rpc", protocol_binding="JSONRPC", protocol_version="1.0"),
        AgentInterface(url="http://localhost/rest", protocol_binding="HTTP+JSON", protocol_version="1.0"),
    ],
    capabilities=AgentCapabilities(streaming=True),
)
TURNS = Counter()


def next_turn(context_id):
    if "ON_DISK" in os.environ:
        with (Path.home() / context_id).open("a") as turns:
            turns.write(".")
            return turns.tell()
    TURNS[context_id] += 1
    return TURNS[context_id]


class Chat(AgentExecutor):
    async def execute(self, context, event_queue):
        text, answer = context.get_user_input(), f"turn {next_turn(context.context_id)}, version {os.environ['VERSION']}"
        if text != "task" and not text.startswith("/"):
            await event_queue.enqueue_event(new_text_message(answer, context_id=context.context_id))
            return
        task = new_task_from_user_message(context.message)
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        await event_queue.enqueue_event(task)
        await updater.start_work()
        while text.startswith("/") and not os.path.exists(text):
            await asyncio.sleep(0.05)
        await updater.add_artifact([new_text_part(answer)])
        await updater.complete()

    async def cancel(self, context, event_queue):
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


class TasksOnDisk(InMemoryTaskStore):
    async def save(self, task, context):
        (Path.home() / task.id).write_bytes(task.SerializeToString())

    async def get(self, task_id, context):
        file = Path.home() / task_id
        return Task.FromString(file.read_bytes()) if file.exists() else None


store, headers = TasksOnDisk() if "ON_DISK" in os.environ else InMemoryTaskStore(), []
if "PER_CALLER" in os.environ:
    store = InMemoryTaskStore(owner_resolver=lambda context: context.state["headers"]["quorate-caller"])
    headers = [("Vary", "Quorate-Caller")]
handler = DefaultRequestHandler(Chat(), store, CARD)
routes = [
    *create_agent_card_routes(CARD),
    *create_jsonrpc_routes(handler, "/rpc", enable_v0_3_compat=True),
    *create_rest_routes(handler, path_prefix="/rest"),
]
uvicorn.run(Starlette(routes=routes), uds=os.environ["QUORATE_LISTEN_SOCKET"], log_level="warning", headers=headers)
