"""The limits of calls: an `AsyncAgent`'s queues, with a runner that never answers requests to `slow`, and a client's repeats."""

import asyncio
import json
import socketserver
import threading
import unittest
from http.client import HTTPMessage
from typing import Any

from cluster import PATIENCE, until

from quorate import AsyncAgent, Client, OutcomeUnknown, Response, Unavailable
from quorate._aio import WAITING_CALLS
from quorate._http import Call, Transport, encode
from quorate._local import fake_runner
from quorate._threads import pause


class Runner(Transport):
    def __init__(self) -> None:
        super().__init__(["test"], "", patience=0, silence=0)
        self.posts: list[Any] = []

    def call(self, call: Call) -> Response:
        if call.body:
            self.posts.append(post := json.loads(call.body))
            pause(3600 if post["to"] == "slow" else 0)
        return Response(200, HTTPMessage(), encode({"from": "quick"}))


class Repeats(unittest.TestCase):
    def test_a_write_through_the_proxy_is_not_repeated(self) -> None:
        lines = []

        class HangsUp(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                lines.append(self.rfile.readline())

        server = socketserver.TCPServer(("127.0.0.1", 0), HangsUp)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        client = Client(f"http://127.0.0.1:{server.server_address[1]}", token="token", patience=1)
        self.assertRaises(OutcomeUnknown, client.api, "POST", "agents/web/proxy/orders")
        self.assertEqual(len(lines), 1)
        self.assertRaises(OutcomeUnknown, client.api, "POST", "agents/web/restart")
        self.assertGreater(len(lines), 2)


class Limits(unittest.IsolatedAsyncioTestCase):
    async def start(self, waiting: int) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.runner = Runner()
        fake_runner.set(self.runner)
        self.agent = AsyncAgent()
        self.slow = [asyncio.create_task(self.agent.request("slow", timeout=3600)) for _ in range(waiting)]
        await asyncio.to_thread(until, "all are sent", lambda: len(self.runner.posts) == waiting)

    async def test_waiting_requests_block_neither_another_request_nor_other_calls(self) -> None:
        await self.start(WAITING_CALLS - 1)
        self.assertEqual((await self.agent.request("quick", timeout=PATIENCE)).sender, "quick")
        self.slow.append(asyncio.create_task(self.agent.request("slow", timeout=3600)))
        await asyncio.to_thread(until, "it is sent", lambda: self.runner.posts[-1]["to"] == "slow")
        await asyncio.wait_for(self.agent.send("quick"), PATIENCE)

    async def test_a_timeout_includes_the_queue(self) -> None:
        await self.start(WAITING_CALLS)
        cancelled, patient = (asyncio.create_task(self.agent.request("quick", timeout=3600)) for _ in range(2))
        for call in (self.agent.request, self.agent.call):
            with self.assertRaises(Unavailable):
                await asyncio.wait_for(call("quick", timeout=1), PATIENCE)
        cancelled.cancel()
        self.slow[0].cancel()
        await asyncio.wait_for(patient, PATIENCE)
        [sent] = self.runner.posts[WAITING_CALLS:]
        self.assertLess(sent["ttl_seconds"], 3600)
