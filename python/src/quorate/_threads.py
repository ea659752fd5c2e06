"""Blocking calls on threads of their own, and how another thread breaks them off."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import ContextVar, copy_context
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class Aborted(BaseException):
    """Ends a job that nobody waits for any more."""


class Job(Generic[T]):
    """A function that runs on a thread of its own, with the caller's context. It keeps no process from ending."""

    def __init__(self, function: Callable[[], T]) -> None:
        self.future: Future[T] = Future()
        self.future.set_running_or_notify_cancel()
        self.aborted = threading.Event()
        self.lock = threading.Lock()
        self.socket: socket.socket | None = None
        self.awaited: Future[Any] | None = None
        threading.Thread(target=copy_context().run, args=(self._run, function), name="quorate", daemon=True).start()

    def _run(self, function: Callable[[], T]) -> None:
        current_job.set(self)
        try:
            self.future.set_result(function())
        except BaseException as error:
            self.future.set_exception(error)

    def abort(self) -> None:
        """Has the job raise `Aborted` where it pauses or waits for an answer."""
        with self.lock, suppress(OSError):
            self.aborted.set()
            if awaited := self.awaited:
                awaited.cancel()
            if self.socket:
                # The method of a TLS socket would take its state away from the thread that reads.
                socket.socket.shutdown(self.socket, socket.SHUT_RDWR)


current_job: ContextVar[Job[Any] | None] = ContextVar("quorate_job", default=None)


def pause(seconds: float) -> None:
    """Sleeps, unless this is a job that is aborted."""
    job = current_job.get()
    if job is None:
        time.sleep(seconds)
    elif job.aborted.wait(seconds):
        raise Aborted


@contextmanager
def abortable(sock: socket.socket) -> Iterator[None]:
    """If this is a job, its abort ends the connection meanwhile."""
    job = current_job.get()
    if job is None:
        yield
        return
    with job.lock:
        if job.aborted.is_set():
            raise Aborted
        job.socket = sock
    try:
        yield
    finally:
        with job.lock:
            job.socket = None
            if job.aborted.is_set():
                raise Aborted


@contextmanager
def cancelling(future: Future[Any]) -> Iterator[None]:
    """If this is a job, its abort cancels the future meanwhile."""
    job = current_job.get()
    if job is None:
        yield
        return
    with job.lock:
        job.awaited = future
        if job.aborted.is_set():
            future.cancel()
    try:
        yield
    finally:
        job.awaited = None
        if job.aborted.is_set():
            raise Aborted


async def off_loop(function: Callable[[], T]) -> T:
    """Awaits a blocking call, and aborts it on cancellation. `asyncio.to_thread` would let a long poll go on."""
    job = Job(function)
    try:
        return await asyncio.wrap_future(job.future)
    finally:
        job.abort()
