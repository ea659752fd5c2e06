"""Partial output, cancellation and reads, without a cluster."""

import asyncio
import json
import socket
import tempfile
import threading
from queue import Queue
from typing import Any
from unittest import TestCase
from unittest.mock import Mock, patch

from cluster import PATIENCE, until
from test_keyed_classes import Alarms, WithCluster

from quorate import Cancelled, Entity, Invalid, Message, NotHeld, Read, TooLarge
from quorate._http import Call
from quorate._output import BUFFER_BYTES, BUFFER_CHUNKS, Output
from quorate._threads import Job
from quorate._web import Server, Site


class Buffering(TestCase):
    """Each test starts while the runner has not answered the call with the first chunk."""

    def setUp(self) -> None:
        self.calls: Queue[Any] = Queue()
        self.gate = threading.Event()
        self.errors: list[Exception] = []
        request = Message.of({"number": 7, "attempt": 2, "kind": "request", "from": "gateway"})
        self.output = Output(Mock(is_simulated=False, call=self.call), threading.Semaphore(), request)
        self.addCleanup(self.flush)
        self.output.emit("first")
        self.assertEqual(self.calls.get(timeout=PATIENCE), {"number": 7, "attempt": 2, "index": 0, "chunks": ["first"]})

    def call(self, call: Call) -> None:
        self.calls.put(json.loads(call.body or b""))
        self.gate.wait()
        if self.errors:
            raise self.errors.pop()

    def flush(self) -> list[Any]:
        self.gate.set()
        self.output.close()
        return list(self.calls.queue)

    def test_later_chunks_are_batched_and_the_oldest_are_dropped(self) -> None:
        for index in range(1, BUFFER_CHUNKS + 5):
            self.output.emit(index)
        expected = [(start, list(range(start, start + 1000))) for start in range(5, BUFFER_CHUNKS, 1000)]
        self.assertTrue([(one["index"], one["chunks"]) for one in self.flush()] == expected)

    def test_a_chunk_a_call_and_the_buffer_are_limited_in_bytes(self) -> None:
        self.assertRaises(TooLarge, self.output.emit, "x" * 65_000)
        for _ in range(100):
            self.output.emit("x" * 40_000)
        self.assertEqual([len(one["chunks"]) for one in self.flush()], [1] * (BUFFER_BYTES // 40_002))

    def test_refused_output_does_not_end_the_stream(self) -> None:
        self.errors.append(Invalid("invalid_request", "no"))
        self.output.emit("second")
        with self.assertLogs("quorate"):
            self.assertEqual([one["index"] for one in self.flush()], [1])

    def test_a_lost_request_makes_emit_raise(self) -> None:
        self.errors.append(NotHeld("not_held", "gone"))
        self.gate.set()
        until("it is cancelled", lambda: self.output.is_cancelled)
        self.assertRaises(Cancelled, self.output.emit, "second")

    def test_a_silent_runner_does_not_hold_up_the_commit_for_ever(self) -> None:
        with patch("quorate._output.FLUSH_SECONDS", 0.01):
            Job(self.output.close).future.result(PATIENCE)


class Handlers(WithCluster):
    def test_a_cancelled_coroutine_finishes_its_cleanup(self) -> None:
        cleaned = threading.Event()

        class Endless(Alarms):
            async def on_request(self, message: Message) -> None:  # type: ignore[override]
                try:
                    self.emit("a")
                    self.emit("b")
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(0.01)
                    cleaned.set()

        self.start(Endless, expose="keys")
        with self.assertLogs("quorate"):
            self.assertEqual(self.cluster.post("x@a", cancel_after=1).chunks, ["a"])
        self.assertTrue(cleaned.wait(PATIENCE))

    def test_an_agent_need_not_have_a_page_or_a_read_handler(self) -> None:
        self.start(Alarms, expose="keys")
        refusal = self.cluster.get("x@a")
        self.assertEqual((refusal.status, refusal.headers["Allow"], self.cluster.get("x").status), (405, "POST, DELETE", 404))

    def test_a_read_has_the_time_limit_of_handlers(self) -> None:
        class Stuck(Alarms):
            handler_timeout = 0.1

            async def on_read(self, request: Read) -> None:
                await asyncio.Event().wait()

        self.start(Stuck, expose="keys")
        with self.assertLogs("quorate"):
            self.assertEqual(self.cluster.get("x@a").status, 502)

    def test_the_body_of_a_read_is_not_taken_for_another_request(self) -> None:
        class Echo(Entity[dict[str, Any]]):
            async def on_read(self, request: Read) -> str:
                return f"[{self.key}]"

        with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as client:
            server = Server(Site(self.start(Echo, expose="keys").agent), f"{directory}/socket")
            self.addCleanup(server.close)
            self.addCleanup(Job(server.serve).abort)
            client.settimeout(PATIENCE)
            client.connect(f"{directory}/socket")
            body = b"GET /c HTTP/1.0\r\n\r\n"
            client.sendall(b"HEAD /a HTTP/1.1\r\n\r\nGET //b HTTP/1.1\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
            received = b"".join(iter(lambda: client.recv(4096), b""))
        self.assertEqual((received.count(b"200 OK"), received[received.index(b"[") :]), (2, b"[/b]"))
