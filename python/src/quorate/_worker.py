"""The life of an agent: it stands by, resumes, handles messages, saves its state and stops.

One thread runs all of the agent's own functions, one at a time, so a checkpoint never sees half of a handler's work.
Other threads wait for messages and for the runner's requests, and hand them to that one. The signs of life have threads of
their own, too: a busy handler or a blocked event loop does not hold them up.

The handlers of keys are the exception: they share no state, so `_host` runs them on further threads.

`quorate.testing` replaces those threads: it calls `_activate`, `_start`, `_handle_all` and `_fire` itself.
"""

from __future__ import annotations

import inspect
import logging
import math
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from queue import Empty, SimpleQueue
from types import FrameType
from typing import TYPE_CHECKING, Any, TypeVar

from . import _otel
from ._batches import MIN_ATTEMPTS, SLICE_SECONDS, next_size
from ._errors import Fenced, NotFound, QuorateError, Reject, TooLarge
from ._host import CANCEL_CHECK_SECONDS, Committer, KeyHost
from ._http import Call
from ._hub import BATCH_MESSAGES, Mailbox
from ._keyed import Entity, check_class
from ._local import HUB, LocalApi, long_poll, to_runner
from ._message import Message, covers, handler_span, payload_field, trace
from ._output import GATEWAY
from ._state import Ledger
from ._threads import Job, pause

if TYPE_CHECKING:
    from ._web import Server

Handler = Callable[[Message], object]
H = TypeVar("H", bound=Handler)
F = TypeVar("F", bound=Callable[[], object])
E = TypeVar("E", bound=type[Entity[Any]])

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
LONGEST_DELAY = 300
LONGEST_UNEXTENDED = 10

log = logging.getLogger("quorate")


@dataclass
class _Timer:
    seconds: float
    function: Callable[[], object]
    due: float = 0


class Worker:
    """What `Agent` and `AsyncAgent` share."""

    def __init__(
        self,
        state: dict[str, Any] | None = None,
        *,
        effect_once: bool = True,
        prefetch: int = 0,
        heartbeat_seconds: float | None = 1,
    ) -> None:
        """Makes no call yet.

        `state` is the JSON that a replica begins with. It is kept in checkpoints. With `effect_once` each change is saved
        before its message is acknowledged; without, the state is saved when the spec's `checkpoint.every` asks, and at
        the end. `prefetch` messages are taken at a time, and share a checkpoint. With 0, the only replica of an agent with
        `state` chooses the number from the speed of its handlers, and any other takes one.
        """
        super().__init__()
        self.state: dict[str, Any] = {} if state is None else state
        """What the replica remembers. It is another object after a start and after a failure, so keep no part of it."""
        self.stopping = False
        """Whether the process was told to stop. A long handler may look at it."""
        self._has_state, self._effect_once = state is not None, effect_once
        self._prefetch, self._adapts_prefetch = prefetch or 1, not prefetch and self._has_state
        self._heartbeat_seconds = heartbeat_seconds
        # Without a runner there is nothing else to do, so these wait for it for as long as it takes.
        self._runner = to_runner(math.inf)
        self._api, self._mailbox = LocalApi(self._runner), Mailbox(self._runner, HUB)
        self._ledger = Ledger(self.state)
        self._by_topic: list[tuple[str, Handler]] = []
        self._by_kind: dict[str, Handler] = {}
        self._committer = Committer(self)
        self._key_host: KeyHost | None = None
        self._replica_class: type[Entity[Any]] | None = None
        self._page_html: bytes | None = None
        self._read_server: Server | None = None
        self._starts: list[Callable[[], object]] = []
        self._timers: list[_Timer] = []
        self._snapshot: Callable[[], object] | None = None
        # Its `put` is the one way to wake a thread that a signal handler may use.
        self._chores: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._held: list[Message] = []
        self._jobs: list[Job[Any]] = []
        self._signals_before: dict[int, Any] = {}

    def on(self, topics: str) -> Callable[[H], H]:
        """Decorates the handler of some topics, such as `market.*`, and subscribes to them. The first one that fits counts.

        In a namespace, the topics may be written with or without its prefix. The handler gets `message.topic` in the same form.
        """

        def register(handler: H) -> H:
            self._by_topic.append((topics, handler))
            return handler

        return register

    def on_request(self, handler: H) -> H:
        """Decorates the handler of requests. What it returns is the reply."""
        self._by_kind["request"] = handler
        return handler

    def on_message(self, handler: H) -> H:
        """Decorates the handler of all that no other one takes. What it returns for a request is the reply."""
        self._by_kind["message"] = handler
        return handler

    def keyed(self, *, concurrency: int = 32) -> Callable[[E], E]:
        """Decorates the `Entity` class that handles messages to `AGENT@KEY`. The agent's spec needs `keyed = true`.

        This process handles up to `concurrency` keys at once, and each key handles one message at a time.
        """

        def register(kind: E) -> E:
            check_class(kind)
            if self._key_host:
                raise ValueError(f"the keys of this agent are already handled by {self._key_host.kind.__name__}")
            self._key_host = KeyHost(self, kind, concurrency)
            return kind

        return register

    def replica(self, kind: E) -> E:
        """Decorates an `Entity` class that handles all messages that no function takes, with the replica's committed state."""
        check_class(kind)
        if self._replica_class:
            raise ValueError(f"the replica's state is already handled by {self._replica_class.__name__}")
        self._replica_class = kind
        return kind

    def serve_page(self, html: str) -> None:
        """Sets the page at the root URL of an agent with `expose = "keys"`. All other paths are keys, so inline its assets."""
        self._page_html = html.encode()

    def on_start(self, function: F) -> F:
        """Decorates what runs once the process is the replica and has its state, before any message."""
        self._starts.append(function)
        return function

    def on_checkpoint(self, function: F) -> F:
        """Decorates what gives the `bytes` of a checkpoint, for an agent without `state`. It runs when one is asked for."""
        if self._has_state:
            raise ValueError("this agent's `state` is already its checkpoint: use either `state` or `on_checkpoint`")
        self._snapshot = function
        return function

    def every(self, seconds: float) -> Callable[[F], F]:
        """Decorates what runs at the start and then every so many seconds, between messages."""

        def register(function: F) -> F:
            self._timers.append(_Timer(seconds, function))
            return function

        return register

    def stop(self) -> None:
        """Has the agent finish the message at hand, save its state and end. Any thread may call it."""
        self.stopping = True
        self._chores.put(lambda: None)

    def _invoke(self, function: Callable[..., object], *args: object) -> object:
        result = function(*args)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(f"{function} is asynchronous: use `quorate.AsyncAgent`")
        return result

    def _then(self, wait: Callable[[], Any], chore: Callable[[Any], object]) -> None:
        """Waits on another thread, and has the agent's own thread go on with the result, or fail with the error."""
        job = Job(wait)
        self._jobs = [*(one for one in self._jobs if not one.future.done()), job]
        job.future.add_done_callback(lambda done: self._chores.put(lambda: chore(done.result())))

    def _repeat(self, seconds: float, function: Callable[[], object]) -> None:
        def again() -> None:
            while True:
                function()
                pause(seconds)

        self._then(again, lambda _: None)

    def _activate(self) -> None:
        """Waits until this process is the replica, and takes up its state."""
        if self._key_host and os.environ.get("QUORATE_EXPOSE") == "keys" and not self._runner.is_simulated:
            # Other agents start faster without `http.server`.
            from ._web import Server, Site

            self._read_server = Server(Site(self), os.environ["QUORATE_LISTEN_SOCKET"])
        if self._heartbeat_seconds:
            self._repeat(self._heartbeat_seconds, partial(self._runner.call, Call("POST", "/v1/heartbeat")))
        # It has loaded what it needs. One that stands by must pass its check before it becomes the replica.
        self._runner.call(Call("POST", "/v1/ready"))
        long_poll(self._runner, "/v1/active")
        if self._has_state and (checkpoint := self._api.load_checkpoint()):
            self._ledger.restore(checkpoint.value)
            self.state = self._ledger.stable()
            self._ledger.resend_replies(self._resend_reply)

    def _resend_reply(self, request: int, payload: dict[str, Any]) -> None:
        # Without a `traceparent` the reply gets that of its request.
        self._runner.call(Call.of("POST", HUB + "send", {"to": f"reply:{request}", **payload}))

    def _catch_signals(self) -> None:
        """Before this, a signal ends the process at once: it has nothing to finish or to save."""
        if threading.current_thread() is threading.main_thread():
            self._signals_before = {number: signal.signal(number, self._on_signal) for number in STOP_SIGNALS}

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        self.stop()
        # A web server in this process has to stop too. The usual handlers of SIGINT would interrupt the agent's own stop.
        if number == signal.SIGTERM and callable(earlier := self._signals_before.get(number)):
            with suppress(SystemExit, KeyboardInterrupt):
                earlier(number, frame)

    def _release(self) -> None:
        for job in self._jobs:
            job.abort()
        if self._key_host:
            self._key_host.abort()
        if self._read_server:
            self._read_server.close()
        for number, handler in self._signals_before.items():
            signal.signal(number, handler)
        self._runner.close()

    def _save(self, only_changes: bool = False) -> None:
        if self._snapshot:
            data = self._invoke(self._snapshot)
            if not isinstance(data, bytes):
                raise TypeError("the `on_checkpoint` function must return bytes")
            self._api.save_checkpoint(data)
        elif self._has_state:
            self._ledger.advance(self.state)
            if not (only_changes and self._ledger.is_saved()):
                self._api.save_checkpoint(self._ledger.checkpoint())
                self._ledger.mark_saved()

    def _save_at_exit(self) -> None:
        self._save(only_changes=True)
        if self._ledger.has_saved_settled_messages():
            # The next process could not tell that they are settled. The state itself is saved already.
            with suppress(QuorateError):
                self._save()

    def _start(self) -> None:
        """Runs the `on_start` functions, and subscribes."""
        for function in self._starts:
            with trace():
                self._invoke(function)
        self._ledger.advance(self.state)
        if self._by_topic:
            listed = self._runner.call(Call("GET", HUB + "subscriptions")).json()
            known = listed["topics"] + listed.get("short_topics", [])
            if new := [topics for topics, _ in self._by_topic if not any(covers(one, topics) for one in known)]:
                self._api.subscribe(*new)

    def _serve(self) -> None:
        self._start()
        # Not earlier, because an `on_start` function may set up the agent's own tracer provider.
        _otel.start_export()
        if self._read_server:
            self._then(self._read_server.serve, lambda _: None)
            self._repeat(CANCEL_CHECK_SECONDS, self._committer.check_cancellations)
        if self._has_state or self._snapshot:
            self._wait_for_checkpoint_request()
        if self._receives():
            self._then(self._keep_extending, lambda _: None)
            if self._key_host:
                self._then(self._key_host.receive, lambda _: None)
            else:
                self._wait_for_messages()
        while not self.stopping:
            self._step()
        if self._key_host:
            self._key_host.drain()

    def _receives(self) -> bool:
        return bool(self._by_topic or self._by_kind or self._key_host or self._replica_class)

    def _step(self) -> None:
        """Runs the timer that is due, and one chore. So neither kind starves the other."""
        timer = min(self._timers, key=lambda timer: timer.due, default=None)
        if timer and timer.due <= time.monotonic():
            timer.due = time.monotonic() + timer.seconds
            self._fire(timer)
        due = min((timer.due for timer in self._timers), default=math.inf)
        try:
            # A signal that another thread has taken is handled only once this one wakes.
            chore = self._chores.get(timeout=min(max(due - time.monotonic(), 0), 0.5))
        except Empty:
            return
        chore()

    def _fire(self, timer: _Timer) -> None:
        with suppress(_Failed), trace(), self._transaction(f"{timer.function} has failed"):
            self._invoke(timer.function)
        self._commit([])

    def _wait_for_checkpoint_request(self) -> None:
        self._then(lambda: long_poll(self._runner, "/v1/checkpoint/wanted").json()["last"], self._grant)

    def _grant(self, is_last: bool) -> None:
        if is_last:
            self.stop()
        else:
            self._save()
            self._wait_for_checkpoint_request()

    def _wait_for_messages(self) -> None:
        def take() -> list[Message]:
            if self._adapts_prefetch and self._prefetch > 1 and not self._may_take_several():
                self._prefetch = 1
            self._held = self._mailbox.receive(self._prefetch, wait_seconds=30)
            return self._held

        self._then(take, self._work)

    def _may_take_several(self) -> bool:
        """Whether a batch is harmless: no other replica could take its messages, and a crash leaves them enough attempts."""
        identity = self._api.identity()
        return identity.replicas == 1 and (identity.max_attempts or 0) >= MIN_ATTEMPTS

    def _keep_extending(self) -> None:
        while True:
            # A change of the spec's `mailbox` restarts nothing, so it is read anew each time.
            pause(min(self._api.identity().ack_seconds / 3, LONGEST_UNEXTENDED))
            held = self._key_host.held() if self._key_host else self._held
            for start in range(0, len(held), BATCH_MESSAGES):
                gone = self._mailbox._settle("extend", held[start : start + BATCH_MESSAGES])
                if self._key_host and gone:
                    self._key_host.give_up([message for message in held if message.number in gone])

    def _work(self, messages: list[Message]) -> None:
        if not self._handle_all(messages, SLICE_SECONDS if self._adapts_prefetch else math.inf):
            # In the mailbox, the others can expire, be purged or be overtaken, as if they had not been taken.
            self._mailbox._return_unsettled()
        self._held = []
        if not self.stopping:
            self._wait_for_messages()

    def _handle_all(self, messages: list[Message], seconds: float = math.inf) -> bool:
        """Starts at least one handler, and further ones for `seconds`. Returns whether that time was enough."""
        done: list[Message] = []
        given_back: set[str] = set()
        began, count = time.monotonic(), 0
        for message in messages:
            # A transient message would not come again.
            if count and time.monotonic() - began > seconds and not message.transient:
                continue
            count += 1
            # What is left at a stop stays as it is: a refusal would cost it an attempt.
            if self.stopping or message.series in given_back and not message.transient:
                continue
            if kind := self._entity_class(message):
                self._commit(done)
                if not self._committer.handle(kind, message) and not message.transient:
                    given_back.add(message.series)
                continue
            try:
                self._handle(message)
                done.append(message)
                if message.kind == "request":
                    self._commit(done)
            except _Failed as failure:
                # The refusal gives back all that is held of the series, so what is done goes first.
                self._commit(done)
                self._refuse(message, failure.error)
                if not message.transient:
                    given_back.add(message.series)
        if seconds < math.inf:
            self._prefetch = next_size(count, time.monotonic() - began)
        self._commit(done)
        return count == len(messages)

    def _handle(self, message: Message) -> None:
        if self._ledger.knows(message):
            return
        what = f"attempt {message.attempt} of message {message.number} from {message.sender} has failed"
        with trace(message.traceparent), self._transaction(what), handler_span(message):
            result = self._invoke(*self._handler(message))
            reply = payload_field(result if message.kind == "request" else None)
        self._ledger.remember(message, reply)

    def _entity_class(self, message: Message) -> type[Entity[Any]] | None:
        if message.version is not None:
            return self._key_host.kind if self._key_host else None
        return None if self._function(message) else self._replica_class

    def _function(self, message: Message) -> tuple[Handler, Message] | None:
        """The handler of a message, and the message with its topic in the form that the handler's pattern has."""
        is_shortened = message.topic and message.short_to not in ("", message.to)
        forms = [replace(message, to=message.short_to), message] if is_shortened else [message]
        for topics, handler in self._by_topic:
            for form in forms:
                if form.topic and covers(topics, form.topic):
                    return handler, form
        general = self._by_kind.get(message.kind) or self._by_kind.get("message")
        return (general, message) if general else None

    def _handler(self, message: Message) -> tuple[Handler, Message]:
        found = self._function(message)
        if found is None:
            raise Reject(f"the agent has no handler for a {message.kind} to `{message.to}`")
        return found

    @contextmanager
    def _transaction(self, what: str) -> Iterator[None]:
        """Keeps what is done to the state within, or none of it."""
        try:
            yield
            if self._has_state:
                self._ledger.advance(self.state)
        except Fenced:
            raise
        except Exception as error:
            log.error("%s: %s", what, error, exc_info=not isinstance(error, Reject))
            if self._has_state:
                self.state = self._ledger.stable()
            raise _Failed(error) from error

    def _commit(self, done: list[Message]) -> None:
        """Saves the state, and only then settles the messages that are in it. Empties the list."""
        if self._has_state and self._effect_once:
            self._save(only_changes=True)
        self._mailbox.ack(*(message for message in done if not self._ledger.owes_reply(message)))
        for message in done:
            try:
                if self._ledger.owes_reply(message):
                    self._mailbox.reply(message, self._ledger.reply_to(message))
                elif message.kind == "request":
                    log.warning("request %d was already handled, and its reply is no longer stored", message.number)
            except NotFound:
                log.warning("the sender of request %d is no longer waiting for the reply", message.number)
            except Fenced:
                raise
            except QuorateError as error:
                # It is still remembered, so its next attempt only replies.
                self._refuse(message, error)
                continue
            self._ledger.forget(message)
        done.clear()

    def _refuse(self, message: Message, error: Exception) -> None:
        # With `retry` in the spec, the cluster chooses the delay. The spec can change while this process runs.
        delay = 0 if self._api.identity().retry is not None else min(2 ** (message.attempt - 1), LONGEST_DELAY)
        reason = str(error) if isinstance(error, Reject) else f"{type(error).__name__}: {error}"
        # Half of a surrogate pair is no JSON for the cluster.
        reason = reason[:200].encode(errors="replace").decode()
        # An HTTP caller gets the reason of a rejection, and the operator gets no dead letter, so only `Reject` rejects its request.
        is_final = isinstance(error, Reject) or (isinstance(error, TooLarge) and message.sender != GATEWAY)
        self._mailbox.nack(message, delay_seconds=delay, dead=is_final, reason=reason)


class _Failed(Exception):
    """One of the agent's own functions has failed, and the state is as it was before."""

    def __init__(self, error: Exception) -> None:
        self.error = error


class Agent(Worker, LocalApi):
    """An agent whose handlers are plain functions. Decorate them and call `run`, or write a loop within `with agent:`."""

    def run(self) -> None:
        """Handles messages until the process is told to stop."""
        try:
            with self:
                self._serve()
        finally:
            # After the last checkpoint, which must not wait for a collector.
            _otel.flush()

    def save(self) -> None:
        """Saves a checkpoint now. A handler that fails later goes back to this state."""
        self._save()

    def __enter__(self) -> Agent:
        """Waits until this process is the replica, and takes up its state. TERM sets `stopping` from then on."""
        try:
            self._activate()
        except BaseException:
            self._release()
            raise
        self._catch_signals()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Saves the state, unless something has failed."""
        try:
            if kind is None:
                self._save_at_exit()
        finally:
            self._release()
