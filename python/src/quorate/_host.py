"""Runs the handlers of `Entity` classes: `Committer` handles one message, and `KeyHost` many keys at once."""

from __future__ import annotations

import copy
import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ._commit import Keep
from ._errors import Fenced, MailboxFull, NotFound, NotHeld, PreconditionFailed, Reject
from ._http import Backoff
from ._keyed import Effects, Entity
from ._message import Message, Outgoing, trace
from ._threads import Job
from ._typed import dump

if TYPE_CHECKING:
    from ._worker import Worker

MAX_CONCURRENCY = 1000
# A runner accepts 64 connections of a process, and the handlers' own calls may use 48.
CONCURRENT_COMMITS = 8
# A handler runs this often for one delivery if another writer keeps changing the state.
MAX_RUNS = 3
# A commit waits this long for room in a receiver's mailbox before the attempt fails, in seconds.
FULL_MAILBOX_SECONDS = 10

log = logging.getLogger("quorate")


class Committer:
    """Runs a handler and commits its effects. Any thread may call it."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._connections = threading.Semaphore(CONCURRENT_COMMITS)

    def handle(self, kind: type[Entity[Any]], message: Message) -> bool:
        """Returns whether the message was committed. If not, it will be delivered again or is a dead letter."""
        what = f"attempt {message.attempt} of message {message.number} from {message.sender!r} to {message.to!r}"
        try:
            with trace(message.traceparent):
                self._handle(kind, message)
        except Fenced:
            raise
        except _Lost as lost:
            # A nack could hit the next delivery of the message.
            log.warning("%s was discarded: %s", what, lost)
        except Exception as error:
            log.error("%s has failed: %s", what, error, exc_info=not isinstance(error, Reject))
            with self._connections:
                self._worker._refuse(message, error)
        else:
            return True
        return False

    def _handle(self, kind: type[Entity[Any]], message: Message) -> None:
        key = None if message.version is None else message.key
        version, stored = message.version, message.state
        for run in range(1, MAX_RUNS + 1):
            if version is None:
                with self._connections:
                    current = self._worker._api.read_state(key)
                version, stored = current.version, current.state
            effects, state, reply = self._run(kind, key, stored, message)
            try:
                self._commit(message, key, version, state, effects)
            except PreconditionFailed:
                if run == MAX_RUNS:
                    raise
                version = None
            else:
                if message.kind == "request" and message.transient:
                    with suppress(NotFound), self._connections:
                        self._worker._mailbox.reply(message, reply)
                return

    def _run(self, kind: type[Entity[Any]], key: str | None, stored: Any, message: Message) -> tuple[Effects, Any, Any]:
        """Returns the handler's effects, the state to commit, and the reply."""
        entity, effects = kind(), Effects()
        entity.key, entity._effects, entity._clock = key or "", effects, self._worker._runner.utc_now
        try:
            # The handler gets copies: the originals show what has changed, and are needed if it runs again.
            entity.state = entity.initial_state() if stored is None else entity.decode_state(entity._migrated(stored))
            own = replace(message, payload=copy.deepcopy(message.payload))
            result = self._invoke(partial(self._worker._invoke, entity._handler(message), own), entity.handler_timeout)
        finally:
            effects.is_closed = True
        reply = dump(result) if message.kind == "request" else None
        if message.kind == "request" and not message.transient:
            effects.send.append(Outgoing(f"reply:{message.number}", reply))
        has_changed, state = (False, None) if effects.delete else entity._changed_state(stored)
        return effects, state if has_changed else Keep.STATE, reply

    def _invoke(self, handler: Callable[[], object], timeout: float | None) -> object:
        if timeout is None:
            return handler()
        job = Job(handler)
        if not wait([job.future], timeout).done:
            job.abort()
            raise TimeoutError(f"the handler did not return within its `handler_timeout` of {timeout} s")
        return job.future.result()

    def _commit(self, message: Message, key: str | None, version: int, state: Any, effects: Effects) -> None:
        """The worker's transport repeats a commit with an unknown outcome, under the same id, until it is decided."""
        backoff = Backoff(min(FULL_MAILBOX_SECONDS, self._worker._runner.patience))
        while True:
            try:
                with self._connections:
                    self._worker._api.commit(
                        key=key,
                        if_version=version,
                        state=state,
                        delete=effects.delete,
                        ack=[message],
                        send=effects.send,
                        set_timers=effects.set_timers.values(),
                        cancel_timers=sorted(effects.cancel_timers),
                    )
                return
            except NotHeld as error:
                raise _Lost(error.detail) from error
            except MailboxFull:
                if self._worker.stopping or not backoff.wait():
                    raise


class _Lost(Exception):
    """The cluster has taken the message back from this process."""


class KeyHost:
    """Receives the messages of a keyed agent, and handles each message to a key on a thread of its own.

    The other messages of a response go to the worker's thread. Together they count as one key towards the concurrency.
    """

    def __init__(self, worker: Worker, kind: type[Entity[Any]], concurrency: int) -> None:
        if not 1 <= concurrency <= MAX_CONCURRENCY:
            raise ValueError(f"`concurrency` must be between 1 and {MAX_CONCURRENCY}: add replicas to handle more keys at once")
        self.kind = kind
        self._worker, self._concurrency = worker, concurrency
        self._changed = threading.Condition()
        self._running: dict[Job[bool], Message] = {}
        self._latest: dict[str | None, Job[bool]] = {}
        self._batches: list[list[Message]] = []
        self._failure: BaseException | None = None

    def held(self) -> list[Message]:
        """The messages whose deadlines have to be extended."""
        with self._changed:
            return [*self._running.values(), *(message for batch in self._batches for message in batch)]

    def receive(self) -> None:
        """Takes messages whenever there is room, until the worker stops."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._room() > 0 or self._worker.stopping)
                room = self._room()
            messages = [] if self._worker.stopping else self._worker._mailbox.receive(room, wait_seconds=30)
            with self._changed:
                # Messages that arrive during a stop are left alone, because a nack would cost them an attempt.
                if self._worker.stopping:
                    return
                self._dispatch(messages)

    def drain(self) -> None:
        """Waits for the running handlers and their commits, and raises an error that has ended one of their threads."""
        with self._changed:
            self._changed.wait_for(lambda: not self._running or self._failure)
        self._raise_failure()

    def abort(self) -> None:
        """Ends the calls of the running handlers, so that they commit nothing more."""
        with self._changed:
            for job in self._running:
                job.abort()

    def _room(self) -> int:
        return self._concurrency - len(self._running) - len(self._batches)

    def _dispatch(self, messages: list[Message]) -> None:
        if others := [message for message in messages if message.version is None]:
            self._batches.append(others)
            self._worker._chores.put(partial(self._handle_others, others))
        for message in messages:
            if message.version is not None:
                earlier = self._latest.get(message.key)
                before = (self._running[earlier].number, earlier.future) if earlier else None
                job = Job(partial(self._handle, message, before))
                self._running[job], self._latest[message.key] = message, job
                job.future.add_done_callback(partial(self._finish, job))

    def _handle(self, message: Message, before: tuple[int, Future[bool]] | None) -> bool:
        # A message whose deadline has passed, for example during a partition, may return while its handler still runs.
        # Another message means that the earlier one is settled or purged, so its handler can commit nothing more.
        if before and before[0] == message.number and before[1].result():
            return True
        return self._worker._committer.handle(self.kind, message)

    def _finish(self, job: Job[bool], done: Future[bool]) -> None:
        with self._changed:
            key = self._running.pop(job).key
            if self._latest.get(key) is job:
                del self._latest[key]
            if done.exception() and not self._failure:
                self._failure = done.exception()
                self._worker._chores.put(self._raise_failure)
            self._changed.notify_all()

    def _raise_failure(self) -> None:
        if self._failure:
            raise self._failure

    def _handle_others(self, messages: list[Message]) -> None:
        self._worker._handle_all(messages)
        with self._changed:
            self._batches.remove(messages)
            self._changed.notify_all()
