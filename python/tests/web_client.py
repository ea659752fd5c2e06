"""An HTTP client for keys. Its `post`, `get` and `cancel` match those of `FakeCluster`."""

import json
import secrets
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPResponse
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

from cluster import PATIENCE

from quorate import Response
from quorate._message import payload_of
from quorate.testing import KeyResponse

Events = Iterator[tuple[str, Any]]


def path_of(address: str) -> str:
    name, _, key = address.partition("@")
    return f"/{name}/{quote(key, safe='')}"


def events_of(response: HTTPResponse) -> Events:
    name = ""
    for line in response:
        field, _, value = line.decode().partition(":")
        if field == "event":
            name = value.strip()
        elif field == "data":
            yield name, json.loads(value)


@dataclass(frozen=True)
class WebClient:
    """One caller at the gateway of one manager."""

    url: str
    token: str

    @contextmanager
    def open(self, method: str, path: str, body: object, headers: Mapping[str, str]) -> Iterator[HTTPResponse]:
        sent = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json", **headers}
        with closing(HTTPConnection(urlsplit(self.url).netloc, timeout=PATIENCE)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body).encode(), sent)
            with connection.getresponse() as response:
                yield response

    def call(self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None) -> Response:
        with self.open(method, path, body, headers or {}) as response:
            return Response(response.status, response.headers, response.read())

    @contextmanager
    def stream(self, to: str, payload: object, id: str, headers: Mapping[str, str] | None = None) -> Iterator[Events]:
        """Yields the events that follow `accepted`."""
        sent = {"Accept": "text/event-stream", "Idempotency-Key": id, **(headers or {})}
        with self.open("POST", path_of(to), payload, sent) as response:
            assert response.status == 200, response.read()
            events = events_of(response)
            first = next(events)
            assert first == ("accepted", {"request": id}), first
            yield events

    def post(self, to: str, payload: object = None, *, id: str | None = None, cancel_after: int | None = None) -> KeyResponse:
        id = id or secrets.token_hex(8)
        output: dict[int, list[Any]] = {}
        with self.stream(to, payload, id) as events:
            for name, data in events:
                if name == "reply":
                    return KeyResponse(id, 200 if data else 204, payload_of(data), output)
                if name == "error":
                    return KeyResponse(id, data["status"], data, output)
                chunks = output.setdefault(data["attempt"], [])
                assert data["index"] == len(chunks), (data, len(chunks))
                chunks.append(data["chunk"])
                if len(chunks) == cancel_after:
                    assert self.cancel(to, id) == 204
        raise AssertionError("the stream ended without a result")

    def get(self, address: str, *, query: Mapping[str, str] | None = None) -> Response:
        return self.call("GET", path_of(address) + (f"?{urlencode(query)}" if query else ""))

    def cancel(self, address: str, id: str) -> int:
        return self.call("DELETE", f"{path_of(address)}?{urlencode({'request': id})}").status
