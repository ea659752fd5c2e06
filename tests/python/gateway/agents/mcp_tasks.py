"""An MCP server that keeps tasks in memory. The SDK has no tasks extension, so this one uses its interface for extensions."""

import os
import sys
import uuid

import uvicorn
from mcp import MCPError
from mcp.server.extension import Extension, MethodBinding
from mcp.server.mcpserver import MCPServer
from mcp_types import RequestParams

tasks = {}


class TaskParams(RequestParams):
    task_id: str


def handler(status):
    async def handle(_context, params):
        if params.task_id not in tasks:
            raise MCPError(-32602, "Task not found")
        tasks[params.task_id] = status or tasks[params.task_id]
        return {"resultType": "complete", "taskId": params.task_id, "status": tasks[params.task_id]}

    return handle


class Tasks(Extension):
    identifier = "io.modelcontextprotocol/tasks"

    def methods(self):
        statuses = {"get": None, "update": "working", "cancel": "cancelled"}
        return [MethodBinding(f"tasks/{verb}", TaskParams, handler(status)) for verb, status in statuses.items()]

    async def intercept_tool_call(self, params, ctx, call_next):
        task = str(uuid.uuid4())
        tasks[task] = "input_required"
        return {"resultType": "task", "taskId": task, "status": tasks[task]}


server = MCPServer("tasks", extensions=[Tasks()])
if sys.argv[1] == "mcp":
    uvicorn.run(server.streamable_http_app(), uds=os.environ["QUORATE_LISTEN_SOCKET"])
else:
    server.run()
