"""One agent under test: it loads the program, and calls the steps that the threads of `Worker` call in production."""

from __future__ import annotations

import asyncio
import importlib.util
import json
import math
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

from .._aio import AsyncAgent
from .._connect import File
from .._http import encode
from .._local import fake_runner
from .._message import Message
from .._worker import Agent, Worker
from ._hub import Mailbox
from ._policy import Policy
from ._routes import FakeRunner, RunCalled

if TYPE_CHECKING:
    from ._scheduler import Scheduler

Program = File | Callable[[], Agent | AsyncAgent]

EXITED = "the receiver exited before acknowledging the message"
# How long the tasks of an `AsyncAgent` get to end after they are cancelled, in real seconds.
CANCEL_SECONDS = 5


class _EventLoop:
    """The event loop of an `AsyncAgent`. It has its own thread, so that the test itself may be a coroutine."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="quorate-testing", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while not self._closing:
            # A handler's `sys.exit` stops the loop before the waiting thread is told of it.
            with suppress(SystemExit):
                self.loop.run_forever()
        if tasks := asyncio.all_tasks(self.loop):
            for task in tasks:
                task.cancel()
            self.loop.run_until_complete(asyncio.wait(tasks, timeout=CANCEL_SECONDS))
        self.loop.close()

    def close(self) -> None:
        def stop() -> None:
            self._closing = True
            self.loop.stop()

        self.loop.call_soon_threadsafe(stop)
        self._thread.join()


class FakeAgent:
    """The only replica of an agent in a `FakeCluster`. Get one from `FakeCluster.start`."""

    def __init__(self, scheduler: Scheduler, program: Program, policy: Policy, mailbox: Mailbox) -> None:
        self.name = policy.name
        self._scheduler, self._mailbox = scheduler, mailbox
        self._program = program if callable(program) else Path(program).resolve()
        self._runner = FakeRunner(scheduler, policy, mailbox)
        self._module_name = f"quorate_agent_{id(self)}"
        self._worker: Agent | AsyncAgent | None = None
        self._loop: _EventLoop | None = None
        self._is_busy = False

    @property
    def agent(self) -> Agent | AsyncAgent:
        """The program's own `Agent`. Each start creates a new one."""
        if self._worker is None:
            raise RuntimeError(f"agent {self.name} is not running: call `restart` first")
        return self._worker

    @property
    def state(self) -> dict[str, Any]:
        """The current `agent.state`."""
        return self.agent.state

    @property
    def module(self) -> ModuleType:
        """The module of a program that was given as a path, for `mock.patch.object`. Each start creates a new one."""
        if self._module_name not in sys.modules:
            raise RuntimeError(f"agent {self.name} has no module: it is not running, or a function created it")
        return sys.modules[self._module_name]

    def checkpoint(self) -> None:
        """Asks for a checkpoint, as the spec's `checkpoint.every` does."""
        self.agent._save()

    def stop(self) -> None:
        """Lets the agent save its state and end. It rejects messages until `restart`."""
        self._end(crashed=False)
        self._mailbox.listens = False

    def restart(self) -> None:
        """Lets the agent save its state and end, as in a move or an update, and starts it again."""
        self._end(crashed=False)
        self._launch()
        self._scheduler.settle()

    def crash(self) -> None:
        """Ends the agent without a last checkpoint, and starts it again. To crash in a handler, raise `SystemExit` there."""
        self._end(crashed=True)
        self._launch()
        self._scheduler.settle()

    def _launch(self) -> None:
        self._mailbox.listens = True
        self._runner.epoch += 1
        try:
            with self._busy():
                self._worker = worker = self._load()
                worker._heartbeat_seconds = None
                if isinstance(worker, AsyncAgent):
                    self._loop = _EventLoop()
                    worker._loop = self._loop.loop
                worker._activate()
                worker._start()
        except BaseException:
            self._end(crashed=True)
            raise

    def _load(self) -> Agent | AsyncAgent:
        token, self._runner.is_loading = fake_runner.set(self._runner), True
        try:
            values = [self._program()] if callable(self._program) else vars(self._import(self._program)).values()
        except RunCalled:
            raise TypeError(f"the function that creates agent {self.name} must return it without calling `run`") from None
        finally:
            fake_runner.reset(token)
            self._runner.is_loading = False
        found = {one for one in values if isinstance(one, (Agent, AsyncAgent))}
        if len(found) != 1:
            raise TypeError(f"{self._program} has {len(found)} agents: pass a file or a function that creates exactly one")
        worker = found.pop()
        if worker._runner is not self._runner or worker in self._runner.workers:
            raise TypeError(f"{self._program} reuses an existing agent: it must create a new one each time that it runs")
        self._runner.workers.add(worker)
        return worker

    def _import(self, path: Path) -> ModuleType:
        """Runs a file up to its call of `run`, or to its end."""
        spec = importlib.util.spec_from_file_location(self._module_name, path)
        if not spec or not spec.loader:
            raise ValueError(f"{path} is not a Python file: pass the path of the agent's `.py` file")
        module = sys.modules[self._module_name] = importlib.util.module_from_spec(spec)
        sys.path.insert(0, str(path.parent))
        try:
            with suppress(RunCalled):
                spec.loader.exec_module(module)
        finally:
            sys.path.remove(str(path.parent))
        return module

    def _end(self, crashed: bool) -> None:
        try:
            if self._worker and not crashed:
                with self._busy():
                    self._worker._save_at_exit()
        finally:
            if self._loop:
                self._loop.close()
            self._worker = self._loop = None
            sys.modules.pop(self._module_name, None)
            self._scheduler.hub.release(self._mailbox, EXITED if crashed else None)

    @contextmanager
    def _busy(self) -> Iterator[None]:
        """While one of the agent's functions waits for a reply, other agents run, but none of its own functions."""
        self._is_busy = True
        try:
            yield
        finally:
            self._is_busy = False

    def _next_timer(self) -> float:
        timers = self._worker._timers if self._worker and not self._is_busy else []
        return min((timer.due for timer in timers), default=math.inf)

    def _step(self) -> bool:
        """Runs the timers that are due and one delivery. Returns whether there was anything to do."""
        worker = self._worker
        if worker is None:
            return False
        if self._is_busy:
            return self._serve_awaited_key(worker)
        try:
            with self._busy():
                has_worked = self._work(worker)
        except SystemExit:
            self._end(crashed=True)
        else:
            if not worker.stopping:
                return has_worked
            self._end(crashed=False)
        # A service is restarted whenever it exits.
        self._launch()
        return True

    def _serve_awaited_key(self, worker: Worker) -> bool:
        """Keys run concurrently in production, so a handler may wait for another key of the same agent."""
        name, _, key = self._scheduler.awaited[-1].partition("@") if self._scheduler.awaited else ("", "", "")
        if name != self.name or not key or not worker._key_host:
            return False
        with self._scheduler.lock:
            views = json.loads(encode(self._scheduler.hub.take(self._mailbox, 1, key)))
        for view in views:
            worker._committer.handle(worker._key_host.kind, Message.of(view))
        return bool(views)

    def _work(self, worker: Worker) -> bool:
        hub = self._scheduler.hub
        due = [timer for timer in worker._timers if timer.due <= hub.now]
        for timer in due:
            if not worker.stopping:
                timer.due = hub.now + max(1, round(1000 * timer.seconds))
                worker._fire(timer)
        receives = worker._receives() and not worker.stopping
        # A key that was taken together with another one could not answer that one's requests.
        messages = worker._mailbox.receive(1 if worker._key_host else worker._prefetch) if receives else []
        if messages:
            worker._handle_all(messages)
        return bool(due or messages)
