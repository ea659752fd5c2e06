"""Runs agents one at a time, in the order in which they were started, and moves the simulated clock when all are idle."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from .._local import Versioned
from ._hub import Hub
from ._keys import Keys

if TYPE_CHECKING:
    from ._agent import FakeAgent

# Agents that are still busy after this many rounds at one instant are taken to be in an endless loop.
MAX_ROUNDS = 20_000


class Scheduler:
    """The contents of a fake cluster."""

    def __init__(self, epoch: int) -> None:
        self.hub = Hub(epoch)
        self.keys = Keys(self.hub)
        self.awaited: list[str] = []
        """The addresses of the requests that agents are waiting for, innermost last."""
        self.agents: dict[str, FakeAgent] = {}
        self.values: dict[str, Versioned] = {}
        """The configs and secrets, as `configs/NAME` and `secrets/NAME`."""
        self.unsupported: NotImplementedError | None = None
        """An agent's call that is not simulated. The agent treats it as a failed attempt, so it is raised again here."""
        self.lock = threading.RLock()
        """Guards the hub, because an `AsyncAgent` makes each call on another thread. No agent runs while it is held."""

    def _chosen(self, only: Collection[str] | None) -> list[FakeAgent]:
        return [agent for name, agent in self.agents.items() if only is None or name in only]

    def settle(self, only: Collection[str] | None = None) -> None:
        """Runs all agents, or `only` some, until they have nothing to do at the current time."""
        for _ in range(MAX_ROUNDS):
            with self.lock:
                for mailbox in self.hub.mailboxes.values():
                    self.hub.expire(mailbox)
                self.keys.fire()
            busy = [agent.name for agent in self._chosen(only) if agent._step()]
            if only is None and self.unsupported:
                error, self.unsupported = self.unsupported, None
                raise error
            if not busy:
                return
        raise RuntimeError(f"{', '.join(busy)} did not become idle in {MAX_ROUNDS} rounds: look for an endless exchange")

    def wait(self, seconds: float, is_done: Callable[[], bool], only: Collection[str] | None = None) -> bool:
        """Lets simulated time pass until `is_done`, and returns whether that happened within `seconds`."""
        deadline = self.hub.now + round(1000 * seconds)
        while True:
            self.settle(only)
            with self.lock:
                if is_done():
                    return True
                if self.hub.now >= deadline:
                    return False
                timers = [agent._next_timer() for agent in self._chosen(only)]
                self.hub.now = max(self.hub.now, int(min(deadline, self.hub.next_deadline(), self.keys.next_deadline(), *timers)))
