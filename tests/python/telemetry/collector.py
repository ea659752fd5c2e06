"""An OTLP/HTTP collector on loopback, which decodes requests with the official protocol classes."""

import ssl
import threading
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


def value_of(value: Any) -> Any:
    return getattr(value, value.WhichOneof("value"))


@dataclass
class Record:
    """A log record or a span. `labels` has its own attributes and those of its resource."""

    scope: str
    labels: dict[str, Any]
    proto: Any

    @property
    def body(self) -> str:
        return value_of(self.proto.body)


class Collector:
    """It keeps the records of the requests that it accepts. Change `response` to reject them, and clear `is_awake` to hang."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.records: list[Record] = []
        self.bodies: list[bytes] = []
        self.required_headers: dict[str, str] = {}
        self.response: tuple[int, bytes] = (200, b"")
        # Returns the status with which a body is refused, if it is.
        self.refusal: Callable[[bytes], int | None] = lambda _: None
        # A body that replaces the response, as `text/html`.
        self.html: bytes | None = None
        self.is_awake = threading.Event()
        self.is_awake.set()
        self._tls, self._port = tls, 0
        self.start()
        self.url = f"{'https' if tls else 'http'}://localhost:{self._port}"

    def start(self) -> None:
        self._server = ThreadingHTTPServer(("127.0.0.1", self._port), Handler)
        self._server.collector = self
        if self._tls:
            self._server.socket = self._tls.wrap_socket(self._server.socket, server_side=True)
        self._port = self._server.server_port
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def stop(self) -> None:
        self.is_awake.set()
        self._server.shutdown()
        self._server.server_close()

    def find(self, scope: str | None, labels: dict[str, Any] | None = None) -> list[Record]:
        wanted = (labels or {}).items()
        return [one for one in self.records.copy() if scope in (None, one.scope) and wanted <= one.labels.items()]

    def output(self, agent: str) -> list[Record]:
        return self.find("quorate.output", {"quorate.agent": agent})

    def lines(self, agent: str) -> list[str]:
        return [one.body for one in self.output(agent) if one.labels["log.iostream"] == "stdout"]

    def spans(self, trace: str) -> dict[str, Record]:
        return {
            one.proto.name: one for one in self.find(None) if hasattr(one.proto, "kind") and one.proto.trace_id.hex() == trace
        }

    def take(self, path: str, body: bytes) -> None:
        request, *fields = {
            "/v1/logs": (ExportLogsServiceRequest(), "resource_logs", "scope_logs", "log_records"),
            "/v1/traces": (ExportTraceServiceRequest(), "resource_spans", "scope_spans", "spans"),
        }[path]
        request.ParseFromString(body)
        records = []
        for resource in getattr(request, fields[0]):
            shared = {one.key: value_of(one.value) for one in resource.resource.attributes}
            for scope in getattr(resource, fields[1]):
                for record in getattr(scope, fields[2]):
                    own = {one.key: value_of(one.value) for one in record.attributes}
                    records.append(Record(scope.scope.name, shared | own, record))
        self.bodies.append(body)
        self.records += records


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        collector = self.server.collector
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not collector.is_awake.is_set():
            collector.is_awake.wait()
            return
        status, reply = collector.response
        status = collector.refusal(body) or status
        if self.headers["Content-Type"] != "application/x-protobuf":
            status = 415
        elif any(self.headers[name] != value for name, value in collector.required_headers.items()):
            status = 401
        if (status, reply) == (200, b""):
            collector.take(self.path, body)
        reply, kind = (reply, "application/x-protobuf") if collector.html is None else (collector.html, "text/html")
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def log_message(self, *_: Any) -> None:
        pass
