"""The test's view of a fake cluster."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from typing import Any

from .._client import HUB, Client
from .._http import Response
from .._hub import Sender
from ._agent import FakeAgent, Program
from ._gateway import Gateway, KeyResponse, timeout_of
from ._hub import Mailbox
from ._policy import NAME, Policy, check, check_keys, check_topics
from ._retry import Retry
from ._routes import FakeManager
from ._scheduler import Scheduler
from ._store import Store


class FakeCluster(Client):
    """A `Client` whose cluster is simulated in this process. Use it from one thread.

    Each call returns when the agents have done all that they can do at the current time. That time is simulated: it passes
    only in `advance`, and while a request or an inbox waits. A call that is not simulated raises `NotImplementedError`.
    """

    def __init__(self, *, now: datetime | None = None) -> None:
        """The simulated clock starts at `now`, which needs a time zone, or else at the real time."""
        if now and now.utcoffset() is None:
            raise TypeError("`now` must have a time zone, such as `tzinfo=timezone.utc`")
        self._scheduler = Scheduler(int(1000 * (now or datetime.now(timezone.utc)).timestamp()))
        self._gateway = Gateway(self._scheduler)
        Sender.__init__(self, FakeManager(self._scheduler), HUB)

    def __enter__(self) -> FakeCluster:  # noqa: PYI034 - `typing.Self` needs Python 3.11
        return self

    def now(self) -> datetime:
        """The simulated time in UTC."""
        return self._transport.utc_now()

    def close(self) -> None:
        """Ends all agents."""
        for agent in self._scheduler.agents.values():
            agent._end(crashed=True)

    def start(
        self,
        name: str,
        program: Program,
        *,
        subscribe: Sequence[str] = (),
        allow: Mapping[str, Sequence[str]] | None = None,
        mailbox: Mapping[str, int] | None = None,
        configs: Sequence[str] = (),
        secrets: Sequence[str] = (),
        keyed: bool = False,
        keys: Mapping[str, int] | None = None,
        retry: Mapping[str, int] | None = None,
        expose: str | Mapping[str, Any] | None = None,
    ) -> FakeAgent:
        """Starts an agent. The keyword arguments are the fields of its spec; `configs` and `secrets` list names.

        `program` is the path of a file with one `Agent` or `AsyncAgent` at its top level, or a function that returns a new
        one. The file is imported, and a call of `run` ends the import. Either runs again at each restart. An exception
        from the program or from `on_start` is raised here.
        """
        if check(name, NAME, "a name: use up to 63 lower-case letters, digits, `.`, `_` and `-`") in self._scheduler.agents:
            raise ValueError(f"agent {name} was already started: use another name, or call its `restart`")
        check_keys(allow or {}, ("send", "call", "read"), "allow")
        if any(isinstance(one, str) for one in (configs, secrets, *(allow or {}).values())):
            raise TypeError("`configs`, `secrets` and the fields of `allow` are lists of strings")
        policy = Policy(name, check_topics(subscribe), allow or {}, configs, secrets)
        own = Mailbox(name, topics=set(policy.subscribe), store=Store(name, keyed, keys))
        own.limit(mailbox or {})
        if retry is not None:
            own.retry = Retry.of(retry)
        timeout = None if expose is None else timeout_of(expose, keyed)
        agent = FakeAgent(self._scheduler, program, policy, own)
        self._scheduler.agents[name], self._scheduler.hub.mailboxes[name] = agent, own
        try:
            agent._launch()
        except BaseException:
            del self._scheduler.agents[name], self._scheduler.hub.mailboxes[name]
            raise
        if timeout:
            self._gateway.timeouts[name] = timeout
        self._scheduler.settle()
        return agent

    def post(
        self,
        to: str,
        payload: object = None,
        *,
        id: str | None = None,
        headers: Mapping[str, str] | None = None,
        cancel_after: int | None = None,
    ) -> KeyResponse:
        """Simulates an HTTP `POST` to `AGENT@KEY`, whose `Idempotency-Key` is `id`. The agent needs `expose="keys"`.

        With `cancel_after`, the caller cancels the request when it has received that many chunks.
        """
        return self._gateway.post(to, payload, id, headers or {}, cancel_after)

    def get(self, address: str, *, query: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None) -> Response:
        """Simulates an HTTP `GET` of `AGENT@KEY`, or of the page of `AGENT`."""
        return self._gateway.get(address, query or {}, headers or {})

    def cancel(self, address: str, id: str) -> int:
        """Simulates an HTTP `DELETE` of a request to `AGENT@KEY`. Returns 204, 404 if it is unknown, or 409 if it has finished."""
        return self._gateway.cancel(address, id)

    def advance(self, seconds: float) -> None:
        """Lets simulated time pass: timers fire, `every` functions run, and failed and delayed messages arrive."""
        if not 0 <= seconds < math.inf:
            raise ValueError("`seconds` must be finite, and not negative")
        self._scheduler.wait(seconds, lambda: False)
