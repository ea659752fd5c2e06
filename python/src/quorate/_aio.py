"""The same for asyncio. Each call runs its blocking twin on a thread, and cancelling it ends that call."""

from __future__ import annotations

import asyncio
import inspect
import math
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial, wraps
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from . import _otel
from ._client import Client, Inbox
from ._connect import File
from ._errors import Unavailable
from ._local import LocalApi
from ._message import Message
from ._threads import Job, cancelling, current_job, off_loop
from ._worker import Worker

B = TypeVar("B")
P = ParamSpec("P")
R = TypeVar("R")

# Calls of one object at a time; others are queued.
CALLS = 48
# Calls that wait for another party have these places instead, so that they do not hold up the other calls.
# A runner accepts 512 connections of a process, which leaves room for its commits, output, reads and life.
WAITING_CALLS = 384


class _Twin(Generic[B]):
    def __init__(self, blocking: B) -> None:
        self.blocking = blocking
        """The same calls for code that runs on a thread."""
        self._calls = asyncio.Semaphore(CALLS)
        self._waiting_calls = asyncio.Semaphore(WAITING_CALLS)

    @asynccontextmanager
    async def _waiting_place(self, timeout: float | None) -> AsyncIterator[None]:
        # Before Python 3.12, `asyncio.wait_for` can swallow a cancellation.
        taking = asyncio.ensure_future(self._waiting_calls.acquire())
        try:
            await asyncio.wait([taking], timeout=timeout)
            if not taking.done():
                raise Unavailable("overloaded", f"no connection was free within {timeout} s, so the call was not sent")
            taking.result()
            yield
        finally:
            if not taking.cancel() and not taking.cancelled() and not taking.exception():
                self._waiting_calls.release()


def _awaited(method: Callable[Concatenate[B, P], R]) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]:
    @wraps(method)
    async def twin(self: _Twin[B], /, *args: P.args, **kwargs: P.kwargs) -> R:
        async with self._calls:
            return await off_loop(partial(method, self.blocking, *args, **kwargs))

    return twin


def _waiting(method: Callable[Concatenate[B, P], R]) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]:
    """As `_awaited`, for a call that waits for another party. Its `timeout` includes the time in the queue."""
    default = (method.__kwdefaults__ or {}).get("timeout")

    @wraps(method)
    async def twin(self: _Twin[B], /, *args: P.args, **kwargs: P.kwargs) -> R:
        timeout: Any = kwargs.get("timeout", default)
        queued = time.monotonic()
        # The cluster counts timeouts in whole seconds.
        async with self._waiting_place(None if timeout is None else max(timeout, 1)):
            if timeout and (waited := math.floor(time.monotonic() - queued)):
                kwargs["timeout"] = max(timeout - waited, min(timeout, 1))
            return await off_loop(partial(method, self.blocking, *args, **kwargs))

    return twin


class _AsyncLocalApi(_Twin[LocalApi]):
    def __init__(self) -> None:
        super().__init__(LocalApi())

    send = _awaited(LocalApi.send)
    batch = _awaited(LocalApi.batch)
    request = _waiting(LocalApi.request)
    call = _waiting(LocalApi.call)
    identity = _awaited(LocalApi.identity)
    config = _waiting(LocalApi.config)
    secret = _waiting(LocalApi.secret)
    load_checkpoint = _awaited(LocalApi.load_checkpoint)
    save_checkpoint = _awaited(LocalApi.save_checkpoint)
    commit = _awaited(LocalApi.commit)
    read_state = _awaited(LocalApi.read_state)
    subscriptions = _awaited(LocalApi.subscriptions)
    subscribe = _awaited(LocalApi.subscribe)
    unsubscribe = _awaited(LocalApi.unsubscribe)


class AsyncAgent(Worker, _AsyncLocalApi):
    """An `Agent` whose handlers may be coroutines. They run on the event loop, one at a time, and plain functions beside it."""

    _loop: asyncio.AbstractEventLoop

    async def run(self) -> None:
        """Handles messages until the process is told to stop. Cancelling it is the same as `stop`."""
        try:
            await self._run_until_stopped()
        finally:
            # After the last checkpoint, which must not wait for a collector.
            await off_loop(_otel.flush)

    async def _run_until_stopped(self) -> None:
        async with self:
            served = asyncio.wrap_future(Job(self._serve).future)
            try:
                await asyncio.shield(served)
            except asyncio.CancelledError:
                self.stop()
                await served
                await off_loop(self._save_at_exit)
                raise

    async def save(self) -> None:
        """Saves a checkpoint now. A handler that fails later goes back to this state."""
        await off_loop(self._save)

    async def __aenter__(self) -> AsyncAgent:
        """Waits until this process is the replica, and takes up its state. TERM sets `stopping` from then on."""
        self._loop = asyncio.get_running_loop()
        try:
            await off_loop(self._activate)
        except BaseException:
            self._release()
            raise
        self._catch_signals()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Saves the state, unless something has failed."""
        try:
            if kind is None:
                await off_loop(self._save_at_exit)
        finally:
            self._release()

    def _invoke(self, function: Callable[..., object], *args: object) -> object:
        result = function(*args)
        if not inspect.iscoroutine(result):
            return result

        async def on_loop() -> object:
            # The task has this thread's context, with the trace. It is no part of this thread's job.
            current_job.set(None)
            return await result

        future = asyncio.run_coroutine_threadsafe(on_loop(), self._loop)
        with cancelling(future):
            return future.result()


class AsyncInbox(_Twin[Inbox]):
    """An `Inbox` for `async for`."""

    receive = _waiting(Inbox.receive)
    ack = _awaited(Inbox.ack)
    nack = _awaited(Inbox.nack)
    extend = _awaited(Inbox.extend)
    reply = _awaited(Inbox.reply)
    send = _awaited(Inbox.send)
    batch = _awaited(Inbox.batch)
    request = _waiting(Inbox.request)
    delete = _awaited(Inbox.delete)

    async def __aiter__(self) -> AsyncIterator[Message]:
        self.blocking._rewind()
        while True:
            yield await off_loop(self.blocking._next)


class AsyncClient(_Twin[Client]):
    """A `Client` for asyncio. Its streams are awaited, and then read by `async for`."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: File | None = None,
        directory: File | None = None,
        patience: float = 30,
        namespace: str | None = None,
    ) -> None:
        super().__init__(Client(endpoints, token=token, ca=ca, directory=directory, patience=patience, namespace=namespace))

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections that are idle."""
        self.blocking.close()

    async def inbox(
        self, name: str, *, subscribe: Sequence[str] | None = None, mailbox: Mapping[str, int] | None = None
    ) -> AsyncInbox:
        """See `Client.inbox`."""
        return AsyncInbox(await off_loop(partial(self.blocking.inbox, name, subscribe=subscribe, mailbox=mailbox)))

    api = _awaited(Client.api)
    agents = _awaited(Client.agents)
    agent = _awaited(Client.agent)
    deploy = _awaited(Client.deploy)
    upload_bundle = _awaited(Client.upload_bundle)
    download_bundle = _awaited(Client.download_bundle)
    remove = _awaited(Client.remove)
    saves = _awaited(Client.saves)
    restore = _awaited(Client.restore)
    files = _awaited(Client.files)
    download_file = _awaited(Client.download_file)
    emergency_stop = _awaited(Client.emergency_stop)
    emergency_stops = _awaited(Client.emergency_stops)
    resume_emergency_stop = _awaited(Client.resume_emergency_stop)
    namespaces = _awaited(Client.namespaces)
    namespace = _awaited(Client.namespace)
    put_namespace = _awaited(Client.put_namespace)
    delete_namespace = _awaited(Client.delete_namespace)
    create_token = _awaited(Client.create_token)
    revoke_token = _awaited(Client.revoke_token)
    put_config = _awaited(Client.put_config)
    put_secret = _awaited(Client.put_secret)
    logs = _awaited(Client.logs)
    events = _awaited(Client.events)
    send = _awaited(Client.send)
    batch = _awaited(Client.batch)
    request = _waiting(Client.request)
    watch = _awaited(Client.watch)
    keys = _awaited(Client.keys)
    read_state = _awaited(Client.read_state)
    put_state = _awaited(Client.put_state)
    delete_state = _awaited(Client.delete_state)
    mailboxes = _awaited(Client.mailboxes)
    purge_mailbox = _awaited(Client.purge_mailbox)
    stats = _awaited(Client.stats)
    dead_letters = _awaited(Client.dead_letters)
    resend_dead_letters = _awaited(Client.resend_dead_letters)
    purge_dead_letters = _awaited(Client.purge_dead_letters)
