"""Runs the handlers of `Entity` classes: `Committer` handles one message, and `KeyHost` many keys at once."""

from __future__ import annotations

import copy
import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ._commit import Keep
from ._errors import Fenced, MailboxFull, NotFound, NotHeld, PreconditionFailed, Reject
from ._http import Backoff
from ._keyed import Effects, Entity, Read
from ._message import Message, Outgoing, handler_span, trace
from ._output import Output
from ._threads import Aborted, Job
from ._typed import dump

if TYPE_CHECKING:
    from ._worker import Worker

MAX_CONCURRENCY = 1000
CONCURRENT_COMMITS = 8
CONCURRENT_OUTPUTS = 32
# The interval at which running HTTP requests are checked for a cancellation, in seconds.
CANCEL_CHECK_SECONDS = 1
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
        self._output_connections = threading.Semaphore(CONCURRENT_OUTPUTS)
        self._cancellable: set[Output] = set()

    def handle(self, kind: type[Entity[Any]], message: Message) -> bool:
        """Returns whether the message was committed. If not, it will be delivered again or is a dead letter."""
        what = f"attempt {message.attempt} of message {message.number} from {message.sender!r} to {message.to!r}"
        try:
            with trace(message.traceparent), handler_span(message):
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

    def read(self, kind: type[Entity[Any]], key: str, stored: Any, request: Read) -> object:
        """Runs `on_read`, and returns its result as a payload."""
        entity = self._entity(kind, key, stored, Effects(None))
        return dump(self._invoke(entity, entity.on_read, request))

    def check_cancellations(self) -> None:
        """Interrupts the handlers of cancelled HTTP requests. Those that emit output notice it sooner."""
        outputs = [output for output in self._cancellable.copy() if not output.is_cancelled]
        gone = self._worker._mailbox._settle("extend", [output.message for output in outputs])
        for output in outputs:
            if output.message.number in gone:
                output.cancel()

    def abort(self) -> None:
        """Interrupts the handlers of all HTTP requests."""
        for output in self._cancellable.copy():
            output.cancel()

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
                # A caller can tell the output of two runs apart only if they are different attempts.
                if run == MAX_RUNS or (effects.output and effects.output.count):
                    raise
                version = None
            else:
                if message.kind == "request" and message.transient:
                    with suppress(NotFound), self._connections:
                        self._worker._mailbox.reply(message, reply)
                return

    def _run(self, kind: type[Entity[Any]], key: str | None, stored: Any, message: Message) -> tuple[Effects, Any, Any]:
        """Returns the handler's effects, the state to commit, and the reply."""
        with self._effects(message) as effects:
            # The handler gets copies: the originals show what has changed, and are needed if it runs again.
            entity = self._entity(kind, key or "", stored, effects)
            result = self._invoke(entity, entity._handler(message), replace(message, payload=copy.deepcopy(message.payload)))
        reply = dump(result) if message.kind == "request" else None
        if message.kind == "request" and not message.transient:
            # The reply takes another route than the chunks, so the gateway needs their number to wait for the last ones.
            headers = {"quorate-chunks": str(effects.output.count)} if effects.output and effects.output.count else {}
            effects.send.append(Outgoing(f"reply:{message.number}", reply, headers=headers))
        has_changed, state = (False, None) if effects.delete else entity._changed_state(stored)
        return effects, state if has_changed else Keep.STATE, reply

    @contextmanager
    def _effects(self, message: Message) -> Iterator[Effects]:
        """Surrounds one run of a handler. After a cancellation, neither its result nor its exception counts."""
        output = Output(self._worker._runner, self._output_connections, message)
        effects = Effects(output)
        if output.has_caller:
            self._cancellable.add(output)
        try:
            yield effects
        finally:
            effects.is_closed = True
            self._cancellable.discard(output)
            output.close()
            if output.is_cancelled:
                raise _Lost("the request was cancelled, or this process no longer holds it")

    def _entity(self, kind: type[Entity[Any]], key: str, stored: Any, effects: Effects) -> Entity[Any]:
        entity = kind()
        entity.key, entity._effects, entity._clock = key, effects, self._worker._runner.utc_now
        entity.state = entity.initial_state() if stored is None else entity.decode_state(entity._migrated(stored))
        return entity

    def _invoke(self, entity: Entity[Any], handler: Callable[[Any], object], argument: object) -> object:
        timeout, output = entity.handler_timeout, entity._effects.output
        if timeout is None and not (output and output.has_caller):
            return self._worker._invoke(handler, argument)
        job = Job(partial(self._worker._invoke, handler, argument))
        if output:
            output.attach(job)
        # A cancelled thread keeps its place until it returns. Otherwise callers could start any number of threads.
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
        self._worker._committer.abort()

    def give_up(self, messages: list[Message]) -> None:
        """Interrupts the handlers of messages that this process no longer holds, so that they free their places."""
        with self._changed:
            for job, message in self._running.items():
                if any(message is one for one in messages):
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
        try:
            return self._worker._committer.handle(self.kind, message)
        except Aborted:
            return False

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
