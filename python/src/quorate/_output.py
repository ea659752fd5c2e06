"""The partial output of a handler for an HTTP caller, and the cancellation of that caller's request.

`emit` only appends to a bounded buffer, and another thread sends it. Output is transient, so a failure to send it never
fails the handler.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections import deque
from concurrent.futures import wait
from typing import Any

from ._errors import Cancelled, NotHeld, QuorateError, TooLarge
from ._http import JSON, Call, Transport, encode
from ._local import HUB
from ._message import Message
from ._threads import Job
from ._typed import dump

GATEWAY = "gateway"
# A call takes 1,000 chunks and 64 KiB. The difference leaves room for the commas.
BATCH_CHUNKS, BATCH_BYTES = 1000, 60 << 10
BUFFER_CHUNKS, BUFFER_BYTES = 10_000, 1 << 20
# The pause after each call, in which the next chunks collect.
BATCH_SECONDS = 0.02
# A commit waits this long for the remaining output.
FLUSH_SECONDS = 15

log = logging.getLogger("quorate")


class Output:
    """The output of one delivery of a message. Any thread may call it."""

    def __init__(self, runner: Transport, connections: threading.Semaphore, message: Message) -> None:
        self.message = message
        self.has_caller = message.kind == "request" and message.sender == GATEWAY
        self.count = 0
        """The number of chunks that were emitted for the caller, including dropped ones."""
        self.is_cancelled = False
        self._runner, self._connections = runner, connections
        self._changed = threading.Condition()
        self._buffer: deque[bytes] = deque()
        self._bytes = 0
        self._is_closed = False
        self._sender: Job[None] | None = None
        self._handler: Job[Any] | None = None

    def emit(self, chunk: object) -> None:
        data = encode(dump(chunk))
        if len(data) > BATCH_BYTES:
            raise TooLarge("too_large", f"the chunk is {len(data)} bytes, but the limit is {BATCH_BYTES}: emit it in parts")
        with self._changed:
            if self.has_caller and not self.is_cancelled and not self._is_closed:
                self._append(data)
        # A coroutine gets `CancelledError` at its next `await`. After another exception, that would interrupt its cleanup.
        if self.is_cancelled and not _is_on_event_loop():
            raise Cancelled

    def attach(self, handler: Job[Any]) -> None:
        """Sets the job that a cancellation aborts."""
        self._handler = handler
        if self.is_cancelled:
            handler.abort()

    def cancel(self) -> None:
        """Interrupts the handler, because this process no longer holds the request."""
        self.is_cancelled = True
        if self._handler:
            self._handler.abort()

    def close(self) -> None:
        """Sends the remaining chunks. They would be refused once the message is settled."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()
        if self._sender:
            wait([self._sender.future], 0 if self.is_cancelled else FLUSH_SECONDS)
            self._sender.abort()

    def _append(self, data: bytes) -> None:
        self._buffer.append(data)
        self._bytes, self.count = self._bytes + len(data), self.count + 1
        # Dropping the oldest chunks keeps the indexes in the buffer consecutive.
        while len(self._buffer) > BUFFER_CHUNKS or self._bytes > BUFFER_BYTES:
            self._bytes -= len(self._buffer.popleft())
        if self._runner.is_simulated:
            self._send_batch()
        elif not self._sender:
            self._sender = Job(self._keep_sending)
        elif len(self._buffer) == 1 or self._is_urgent():
            self._changed.notify()

    def _is_urgent(self) -> bool:
        return self._is_closed or len(self._buffer) >= BATCH_CHUNKS or self._bytes >= BATCH_BYTES

    def _keep_sending(self) -> None:
        while self._buffer and not self.is_cancelled:
            self._send_batch()
            with self._changed:
                self._changed.wait_for(self._is_urgent, BATCH_SECONDS)
                self._changed.wait_for(lambda: self._buffer or self._is_closed)

    def _take_batch(self) -> tuple[int, list[bytes]]:
        """Returns the index of the oldest chunk, and the chunks that fit into one call."""
        batch: list[bytes] = []
        with self._changed:
            index, size = self.count - len(self._buffer), 0
            while self._buffer and len(batch) < BATCH_CHUNKS and size + len(self._buffer[0]) <= BATCH_BYTES:
                batch.append(self._buffer.popleft())
                size += len(batch[-1])
            self._bytes -= size
        return index, batch

    def _send_batch(self) -> None:
        with self._connections:
            index, batch = self._take_batch()
            fields = (self.message.number, self.message.attempt, index, b",".join(batch))
            body = b'{"number":%d,"attempt":%d,"index":%d,"chunks":[%b]}' % fields
            try:
                self._runner.call(Call("POST", HUB + "output", body=body, headers=JSON))
            except NotHeld:
                self.cancel()
            except QuorateError as error:
                log.warning("%d chunks of request %d were dropped: %s", len(batch), self.message.number, error)


def _is_on_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
