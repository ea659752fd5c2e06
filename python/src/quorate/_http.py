"""Calls over HTTP: connections that are used again, dead endpoints that are passed over, and repeats where they are safe."""

from __future__ import annotations

import json
import random
import socket
import ssl
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from datetime import datetime, timezone
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

from ._errors import OutcomeUnknown, QuorateError, Unavailable, error_of, passes
from ._threads import abortable, pause

CONNECT_SECONDS = 3
IDLE_CONNECTIONS = 4
BROKEN = (OSError, HTTPException)
JSON = {"content-type": "application/json"}


def is_model(kind: object) -> bool:
    """Whether this is a model class of Pydantic 2, which need not be installed."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def model_json(value: Any) -> Any:
    """The JSON values of a Pydantic model, from which its class can build it again."""
    return value.model_dump(mode="json", by_alias=True, round_trip=True)


def encode(value: object) -> bytes:
    """JSON as the cluster takes it."""
    # Escapes would make a text up to three times as large, and too large for a body. Only half a surrogate pair needs one.
    return json.dumps(value, separators=(",", ":"), allow_nan=False, ensure_ascii=False).encode(errors="backslashreplace")


def segment(name: str) -> str:
    """A name as one part of a path."""
    return quote(name, safe="")


class Backoff:
    """Pauses between attempts, which grow, until the patience is used up."""

    def __init__(self, patience: float) -> None:
        self._deadline, self._longest = time.monotonic() + patience, 0.02

    def wait(self) -> bool:
        """Pauses, and says whether there is time for another attempt."""
        if time.monotonic() >= self._deadline:
            return False
        pause(random.uniform(self._longest / 2, self._longest))
        self._longest = min(2 * self._longest, 1)
        return True


@dataclass(frozen=True)
class Call:
    """A request, and how it may be made."""

    method: str
    path: str
    query: Mapping[str, object] = field(default_factory=dict)
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    waits: float = 0
    """The seconds that the other side is asked to wait."""
    repeatable: bool = True
    """Whether it may be made again when its outcome is unknown."""
    within: float | None = None
    """Stands for the patience and the silence of the transport, in seconds."""

    @classmethod
    def of(cls, method: str, path: str, value: object, **more: Any) -> Call:
        """One with a body of JSON."""
        return cls(method, path, body=encode(value), headers=JSON, **more)

    def target(self) -> str:
        given = {key: value for key, value in self.query.items() if value is not None}
        query = urlencode({key: str(value).lower() if isinstance(value, bool) else value for key, value in given.items()})
        return f"{self.path}?{query}" if query else self.path


@dataclass(frozen=True)
class Response:
    """An answer over HTTP."""

    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body) if self.body else None


@dataclass(frozen=True)
class Wire:
    """An answer whose body is still to be read."""

    connection: HTTPConnection
    socket: socket.socket
    answer: HTTPResponse

    def close(self) -> None:
        self.answer.close()
        self.connection.close()


class Transport:
    """Some endpoints of which each can answer each call: `https://…`, `http://…` or `unix:PATH`. Threads may share it."""

    is_simulated = False
    """Whether this belongs to `quorate.testing`, which makes no calls in the background."""

    def __init__(
        self,
        endpoints: Sequence[str],
        token: str,
        patience: float,
        silence: float,
        tls: ssl.SSLContext | None = None,
        ca: bytes = b"",
    ) -> None:
        """A call is repeated for `patience` seconds. An endpoint is given up when it is `silence` seconds late."""
        self.patience = patience
        self._endpoints, self._token, self._silence, self._tls = endpoints, token, silence, tls
        self._first, self._ca = endpoints[0], ca
        self._idle: dict[str, deque[HTTPConnection]] = {endpoint: deque() for endpoint in endpoints}

    def access(self) -> tuple[Sequence[str], str, bytes]:
        """The endpoints, the token and the PEM of the CA, with which another program reaches the same cluster."""
        return self._endpoints, self._token, self._ca

    def now(self) -> float:
        """The clock of timeouts, in seconds. `quorate.testing` simulates it."""
        return time.monotonic()

    def utc_now(self) -> datetime:
        """The wall clock. `quorate.testing` simulates it."""
        return datetime.now(timezone.utc)

    def call(self, call: Call) -> Response:
        """Makes a call, and reads its answer."""
        answer = self._insist(call, streams=False)
        assert isinstance(answer, Response)
        return answer

    def open(self, call: Call) -> Wire:
        """Makes a call whose answer is a stream."""
        answer = self._insist(call, streams=True)
        assert isinstance(answer, Wire)
        return answer

    def close(self) -> None:
        """Closes the connections that are idle."""
        for idle in self._idle.values():
            with suppress(IndexError):
                while True:
                    idle.pop().close()

    def _insist(self, call: Call, streams: bool) -> Response | Wire:
        backoff, doubt = Backoff(call.within or call.waits + self.patience), None
        while True:
            first, codes = self._endpoints.index(self._first), set()
            for endpoint in [*self._endpoints[first:], *self._endpoints[:first]]:
                try:
                    self._first = endpoint
                    return self._attempt(endpoint, call, streams)
                except QuorateError as error:
                    is_unknown = isinstance(error, OutcomeUnknown)
                    if not passes(error) or is_unknown and not call.repeatable:
                        raise
                    last, doubt = error, error if is_unknown else doubt
                    codes.add(error.code)
            self._first = self._endpoints[first]
            if codes == {"untrusted"} or not backoff.wait():
                # An earlier attempt may still take effect, so the last one's refusal is not the whole truth.
                raise doubt or last

    def _attempt(self, endpoint: str, call: Call, streams: bool) -> Response | Wire:
        connection = self._connection(endpoint, fresh=not call.repeatable)
        with ExitStack() as cleanup:
            cleanup.callback(connection.close)
            sock = connection.sock
            sock.settimeout(call.within or call.waits + self._silence)
            try:
                with abortable(sock):
                    headers = {**call.headers, "Authorization": f"Bearer {self._token}"}
                    # A body that is refused for its size is not read to its end, and the answer says so.
                    with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                        connection.request(call.method, call.target(), call.body, headers)
                    answer = connection.getresponse()
                    if streams and answer.status < 300:
                        cleanup.pop_all()
                        return Wire(connection, sock, answer)
                    with answer:
                        response = Response(answer.status, answer.headers, answer.read())
            except BROKEN as error:
                # The others have most likely ended, too.
                self.close()
                raise OutcomeUnknown("outcome_unknown", f"{endpoint} did not respond: {error}") from error
            if connection.sock and response.status < 400 and len(self._idle[endpoint]) < IDLE_CONNECTIONS:
                cleanup.pop_all()
                self._idle[endpoint].append(connection)
        return _checked(response)

    def _connection(self, endpoint: str, fresh: bool) -> HTTPConnection:
        """A call that can't be repeated takes a `fresh` one: an idle one may have ended unnoticed."""
        if not fresh:
            with suppress(IndexError):
                return self._idle[endpoint].pop()
        place = urlsplit(endpoint)
        if place.scheme == "https":
            connection: HTTPConnection = HTTPSConnection(place.netloc, timeout=CONNECT_SECONDS, context=self._tls)
        else:
            connection = HTTPConnection(place.netloc or "localhost", timeout=CONNECT_SECONDS)
        try:
            if place.scheme == "unix":
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(CONNECT_SECONDS)
                connection.sock.connect(endpoint.removeprefix("unix:"))
            else:
                connection.connect()
        except OSError as error:
            connection.close()
            code = "untrusted" if isinstance(error, ssl.SSLCertVerificationError) else "unreachable"
            raise Unavailable(code, f"{endpoint} is {code}: {error}") from error
        return connection


def _checked(response: Response) -> Response:
    # What another agent has answered through the proxy is for the caller to judge.
    if response.status < 300 or response.status == 304 or "Quorate-Target" in response.headers:
        return response
    with suppress(ValueError, LookupError, TypeError, AttributeError):
        problem = response.json()
        if problem["type"].startswith("urn:quorate:problem:"):
            raise error_of(problem)
    # A balancer in between may have answered. Its redirect is not followed, so it is an error too.
    detail = f"the response has status {response.status} and did not come from Quorate"
    raise error_of({"code": "foreign_answer", "detail": detail, "status": 504 if response.status == 502 else response.status})
