"""Server-sent events that are taken up again at any manager."""

from __future__ import annotations

import json
import math
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any, Generic, TypeVar

from ._errors import Dropped, QuorateError, passes
from ._http import BROKEN, Backoff, Call, Transport, Wire
from ._threads import abortable, off_loop, pause

T = TypeVar("T")

# A manager says something at least so often, in seconds.
KEEP_ALIVE = 15
LONGEST_EVENT = 2 << 20
READ_BYTES = 64 << 10


class Stream(Generic[T]):
    """What a manager tells, for `for` and for `async for`. It outlasts managers. Close it, or use it in a `with`."""

    def __init__(self, transport: Transport, call: Call, read: Callable[[Any], T]) -> None:
        self._transport, self._call, self._read = transport, replace(call, waits=KEEP_ALIVE), read
        self._wire: Wire | None = transport.open(self._call)
        self._reading = threading.Lock()
        # What is read waits here, so that a reader who is cancelled at that moment does not lose it.
        self._ready: deque[T] = deque()
        self._ended = False
        self._last_id: str | None = None
        # The complete events that the connection has delivered, and the beginning of the next one.
        self._unparsed: deque[bytes] = deque()
        self._partial = b""

    def __iter__(self) -> Stream[T]:
        return self

    def __next__(self) -> T:
        self._fill()
        if not self._ready:
            raise StopIteration
        return self._ready.popleft()

    def __aiter__(self) -> Stream[T]:
        return self

    async def __anext__(self) -> T:
        await off_loop(self._fill)
        if not self._ready:
            raise StopAsyncIteration
        return self._ready.popleft()

    def __enter__(self) -> Stream[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends it. A reader on another thread ends with its next event."""
        self._ended = True
        if self._reading.acquire(blocking=False):
            self._hang_up()
            self._reading.release()

    def _hang_up(self) -> None:
        if self._wire:
            self._wire.close()
        self._wire, self._partial = None, b""
        # The next connection starts after the last event that was parsed.
        self._unparsed.clear()

    def _fill(self) -> None:
        with self._reading:
            try:
                while not self._ready and not self._ended:
                    self._wire = self._wire or self._reopen()
                    if not self._take_event(self._wire):
                        self._hang_up()
                        pause(0.1)
            except BaseException:
                self._hang_up()
                raise
            if self._ended:
                self._hang_up()

    def _reopen(self) -> Wire:
        backoff = Backoff(math.inf)
        call = self._call if self._last_id is None else replace(self._call, headers={"Last-Event-ID": self._last_id})
        while True:
            try:
                return self._transport.open(call)
            except QuorateError as error:
                if not passes(error):
                    raise
                backoff.wait()

    def _take_event(self, wire: Wire) -> bool:
        """Reads one event, and says whether the connection still stands."""
        while not self._unparsed:
            data = b""
            # `readline` would take several times as long as all the rest.
            with suppress(*BROKEN), abortable(wire.socket):
                data = wire.answer.read1(READ_BYTES)
            if not data or len(self._partial) > LONGEST_EVENT:
                return False
            *events, self._partial = (self._partial + data).split(b"\n\n")
            self._unparsed.extend(events)
        lines = (line.partition(":") for line in self._unparsed.popleft().decode().split("\n"))
        self._note({name: value.strip() for name, _, value in lines})
        return True

    def _note(self, fields: dict[str, str]) -> None:
        self._last_id = fields.get("id", self._last_id)
        event = fields.get("event")
        if event == "end":
            self._ended = True
        elif event == "dropped":
            raise Dropped("dropped", json.loads(fields["data"])["reason"])
        elif event is None and "data" in fields:
            self._ready.append(self._read(json.loads(fields["data"])))
