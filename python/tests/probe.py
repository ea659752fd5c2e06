"""The agents of the tests. The first argument says which one a process is."""

import asyncio
import os
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingUnixStreamServer
from typing import Any

from quorate import Agent, AsyncAgent, Message, QuorateError, Reject, current_trace


def echo() -> None:
    """Does what a request says."""
    agent = Agent()

    @agent.on("py.news.*")
    def forward(message: Message) -> None:
        agent.send("topic:py.told", [message.topic, message.payload])

    @agent.on_request
    def answer(message: Message) -> object:
        try:
            return obey(message.headers.get("do"), message)
        except QuorateError as error:
            return type(error).__name__

    def obey(order: str | None, message: Message) -> object:
        if order == "inputs":
            return [agent.config("py-config", after=message.payload).text, agent.secret("py-secret").text]
        if order == "send":
            return agent.send(message.payload).recipients
        if order == "call":
            response = agent.call("py-web", **message.payload)
            return [response.status, response.json()]
        if order == "swell":
            return bytes(9 << 20)
        return message.payload

    agent.run()


def web() -> None:
    """Serves HTTP, and says what it was asked."""

    class Mirror(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            told = f'["{self.command}", "{self.path}", "{self.headers["traceparent"]}", {body or "null"}]'.encode()
            self.send_response(503 if self.path == "/broken" else 200)
            self.send_header("Content-Length", str(len(told)))
            self.end_headers()
            self.wfile.write(told)

        do_POST = do_GET

        def address_string(self) -> str:
            return self.headers["Quorate-Caller"]

    server = ThreadingUnixStreamServer(os.environ["QUORATE_LISTEN_SOCKET"], Mirror)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    Agent().run()


def blocked() -> None:
    """Blocks its event loop, and then asks another agent many times at once."""
    agent = AsyncAgent(heartbeat_seconds=0.2)

    @agent.on_request
    async def answer(message: Message) -> object:
        time.sleep(message.payload)
        replies = await asyncio.gather(*(agent.request("py-echo", number, timeout=60) for number in range(70)))
        traces = {current_trace(), *(reply.traceparent for reply in replies)}
        return {"attempt": message.attempt, "sum": sum(reply.payload for reply in replies), "traces": list(traces)}

    asyncio.run(agent.run())


def journal() -> None:
    """Writes down what it gets, and fails as it is told."""
    agent = Agent(state={"lines": []}, prefetch=10)
    save = agent._api.save_checkpoint

    def save_and_die(data: bytes) -> int:
        save(data)
        os._exit(1)

    @agent.on_message
    def note(message: Message) -> Any:
        if message.payload == "read":
            return agent.state["lines"]
        agent.state["lines"].append(message.payload)
        if message.payload == "fail" and message.attempt == 1:
            raise OSError("not now")
        if message.payload == "reject":
            raise Reject("never")
        if message.payload == "die" and message.attempt == 1:
            agent._api.save_checkpoint = save_and_die  # type: ignore[method-assign]
        return f"attempt {message.attempt}"

    agent.run()


def backlog() -> None:
    """Notes for each message how many checkpoints and ticks came before it."""
    agent = Agent(state={"notes": []})
    counts, save = {"saves": 0, "ticks": 0}, agent._api.save_checkpoint

    def save_and_count(data: bytes) -> int:
        counts["saves"] += 1
        return save(data)

    agent._api.save_checkpoint = save_and_count  # type: ignore[method-assign]

    @agent.every(0.02)
    def tick() -> None:
        counts["ticks"] += 1

    @agent.on_message
    def note(message: Message) -> None:
        time.sleep(message.payload["seconds"])
        agent.state["notes"].append({**message.payload, **counts, "attempt": message.attempt})

    @agent.on_request
    def read(_: Message) -> object:
        return agent.state["notes"]

    agent.run()


def reporter() -> None:
    """Has a small state and large replies."""
    agent = Agent(state={"asked": 0})

    @agent.on_request
    def report(_: Message) -> object:
        agent.state["asked"] += 1
        return {"asked": agent.state["asked"], "pid": os.getpid(), "report": "r" * 100_000}

    agent.run()


def counter() -> None:
    """Saves its count only when it is asked to, and when it is stopped."""
    agent = Agent(state={"count": 0}, effect_once=False)

    @agent.on_message
    def count(message: Message) -> object:
        if message.payload == "linger":
            print("lingers", flush=True)
            while not agent.stopping:
                time.sleep(0.01)
        agent.state["count"] += 1
        return [agent.state["count"], agent.identity().epoch]

    agent.run()


def raw() -> None:
    """Keeps bytes of its own, and has itself stopped by a signal."""
    agent, kept = AsyncAgent(), bytearray(b">")

    @agent.on_start
    async def resume() -> None:
        if checkpoint := await agent.load_checkpoint():
            kept[:] = checkpoint.value

    @agent.on_checkpoint
    def snapshot() -> bytes:
        return bytes(kept)

    @agent.on_request
    async def append(message: Message) -> bytes:
        if message.payload == b"!":
            os.kill(os.getpid(), signal.SIGTERM)
            while not agent.stopping:
                await asyncio.sleep(0.01)
        kept.extend(message.payload)
        return bytes(kept)

    asyncio.run(agent.run())


globals()[sys.argv[1]]()
