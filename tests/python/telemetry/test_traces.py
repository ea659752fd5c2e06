"""The gateway's spans and access log, and traces that continue in Python handlers with the official SDK."""

import json
import re
import secrets
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from harness import PATIENCE, until
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from .telemetry_case import TelemetryTest

HERE = Path(__file__).resolve().parent
CALLER_SPAN = "00f067aa0ba902b7"


class Traces(TelemetryTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        listeners = until("there is a gateway", lambda: cls.cluster.client.api("GET", "gateway")["listeners"])
        cls.gateway = urlsplit(listeners[0]["url"]).netloc
        cls.token = cls.cluster.cli("token", "create", "shop", "--agent", "*", "--rate", "10000").strip()
        cls.cluster.deploy("web", command=sys.executable, args=[str(HERE.parent / "gateway/agents/echo.py")], expose={})

    def setUp(self):
        super().setUp()
        self.configure(endpoint=self.collector.url)
        until("the gateway exports", lambda: self.call("/web/warm-up") and self.collector.find("quorate.traces"))

    def request(self, path, body=None, **headers):
        connection = HTTPConnection(self.gateway, timeout=PATIENCE)
        connection.request("POST" if body else "GET", path, body, {"Authorization": f"Bearer {self.token}", **headers})
        return connection

    def call(self, path, body=None, **headers):
        with closing(self.request(path, body, **headers)) as connection:
            return connection.getresponse().read().decode()

    def received(self, path, **headers):
        return json.loads(self.call(path, **headers))["headers"]

    def logged(self, path):
        (record,) = until(f"{path} is logged", lambda: self.collector.find("quorate.access", {"url.path": path}))
        return record

    def trace_of(self, traceparent, count):
        trace = traceparent.split("-")[1]
        return until(f"the trace has {count} spans", lambda: len(spans := self.collector.spans(trace)) >= count and spans)

    def test_one_trace_follows_a_call_through_messages_into_python_handlers(self):
        self.cluster.deploy_script("clerk", HERE / "traced_agent.py")
        spec = {"keyed": True, "expose": {"protocol": "keys"}, "allow": {"send": ["clerk"]}}
        self.cluster.deploy_script("desk", HERE / "traced_agent.py", **spec)
        traceparent = f"00-{secrets.token_hex(16)}-{CALLER_SPAN}-01"
        reply = self.call("/desk/alice", "hello", traceparent=traceparent, **{"Idempotency-Key": "once"})
        spans, parent = self.trace_of(traceparent, 4), CALLER_SPAN
        for name, service, kind in (
            ("POST desk", "quorate-gateway", Span.SPAN_KIND_SERVER),
            ("process desk", "desk", Span.SPAN_KIND_CONSUMER),
            ("think", "desk", Span.SPAN_KIND_INTERNAL),
            ("process clerk", "clerk", Span.SPAN_KIND_CONSUMER),
        ):
            span = spans[name].proto
            self.assertEqual((span.parent_span_id.hex(), spans[name].labels["service.name"], span.kind), (parent, service, kind))
            parent = span.span_id.hex()
        self.assertEqual(reply.split("-")[2], spans["process desk"].proto.span_id.hex())
        self.assertEqual(spans["process desk"].labels["quorate.generation"], "1")
        self.assertLess(spans["POST desk"].proto.start_time_unix_nano, spans["think"].proto.start_time_unix_nano)
        self.assertLess(spans["think"].proto.end_time_unix_nano, spans["POST desk"].proto.end_time_unix_nano)
        # A repeated request has another span, and is still the same request.
        self.assertEqual(self.call("/desk/alice", "hello", **{"Idempotency-Key": "once"}), reply)

        read = self.trace_of(self.call("/desk/alice"), 2)
        self.assertEqual(read["read desk"].proto.parent_span_id, read["GET desk"].proto.span_id)

        # The SDK holds spans back for seconds, so these arrive only if the agent sends them when it stops.
        rejected = f"00-{secrets.token_hex(16)}-{CALLER_SPAN}-01"
        self.call("/desk/alice", "no", traceparent=rejected)
        self.cluster.cli("agent", "stop", "desk", "--wait")
        failed = self.trace_of(rejected, 2)["process desk"].proto.status
        self.assertEqual((failed.code, failed.message), (Status.STATUS_CODE_ERROR, "Reject: not today"))

    def test_the_access_log_names_the_parties_and_has_no_secrets(self):
        body = self.call("/web/cart?password=hunter2", Cookie="id=hunter2")
        record, sent = self.logged("/web/cart"), json.loads(body)["headers"]["traceparent"]
        expected = {
            "http.request.method": "GET",
            "http.response.status_code": 200,
            "http.response.body.size": len(body),
            "client.address": "127.0.0.1",
            "quorate.agent": "web",
            "quorate.replica": "1",
            "quorate.caller": "shop",
        }
        span = self.trace_of(sent, 1)["GET web"]
        for one in (record, span):
            self.assertEqual({key: one.labels.get(key) for key in expected}, expected)
            self.assertEqual(f"00-{one.proto.trace_id.hex()}-{one.proto.span_id.hex()}-01", sent)
        self.assertEqual((record.body, span.proto.parent_span_id), ("GET /web/cart 200", b""))

        self.call(f"/web/hook/{self.token}/x", Authorization="Bearer hunter2")
        refused = self.logged("/web/hook/REDACTED/x").labels
        self.assertEqual((refused["http.response.status_code"], refused.get("error.type")), (401, None))
        self.call("/web/join/qit_hunter2")
        self.logged("/web/join/REDACTED")
        self.call("/_healthz")
        self.call("/web/broken?status=500")
        self.assertEqual(self.logged("/web/broken").labels["error.type"], "500")
        self.assertEqual(self.collector.find("quorate.access", {"url.path": "/_healthz"}), [])
        for secret in (b"hunter2", self.token.encode()):
            self.assertNotIn(secret, b"".join(self.collector.bodies))

    def test_a_stream_is_recorded_when_it_ends(self):
        with closing(self.request("/web/stream?ticks=1")) as connection, connection.getresponse() as response:
            response.read(5)
            self.call("/web/meanwhile")
            self.logged("/web/meanwhile")
            self.assertEqual(self.collector.find("quorate.access", {"url.path": "/web/stream"}), [])
        self.assertGreaterEqual(self.logged("/web/stream").labels["http.response.body.size"], 5)

    def test_invalid_contexts_are_replaced_and_sampling_follows_the_caller(self):
        for invalid in ("nonsense", f"00-{'0' * 32}-{CALLER_SPAN}-01", f"ff-{'1' * 32}-{CALLER_SPAN}-01"):
            received = self.received("/web/", traceparent=invalid, tracestate="a=b")
            self.assertNotIn("tracestate", received)
            self.assertEqual(self.trace_of(received["traceparent"], 1)["GET web"].proto.parent_span_id, b"")

        self.configure(sample_percent=0)
        until("new traces are not sampled", lambda: self.received("/web/")["traceparent"].endswith("-00"))
        self.call("/web/unsampled")
        sampled = f"00-{secrets.token_hex(16)}-{CALLER_SPAN}-01"
        self.assertEqual(self.received("/web/", traceparent=sampled, tracestate="a=b")["tracestate"], "a=b")
        self.trace_of(sampled, 1)
        self.assertEqual(self.collector.spans(self.logged("/web/unsampled").proto.trace_id.hex()), {})

    def test_calls_succeed_while_the_collector_is_down_and_their_records_follow(self):
        failures = self.metric("failures", "traces")
        self.collector.stop()
        sent = self.received("/web/outage")["traceparent"]
        until("the failure is counted", lambda: self.metric("failures", "traces") > failures)
        self.collector.start()
        self.logged("/web/outage")
        self.trace_of(sent, 1)

    def test_a_refused_span_does_not_stop_later_ones(self):
        lost = {signal: self.metric("lost_records", signal) for signal in ("traces", "access")}
        self.collector.refusal = lambda body: 500 if b"/web/unfit" in body else None
        self.call("/web/unfit")
        until("the losses are counted", lambda: all(self.metric("lost_records", signal) > lost[signal] for signal in lost))
        self.call("/web/later")
        self.logged("/web/later")
        until("the later span arrives", lambda: self.collector.find("quorate.traces", {"url.path": "/web/later"}))


class Http2(TelemetryTest):
    def test_the_access_log_has_each_stream_of_a_connection(self):
        config = self.cluster.directory / "manager-1/manager.toml"
        config.write_text(re.sub(r"(?ms)(^\[gateway\].*?^plain = )true", r"\1false", config.read_text()))
        self.cluster.kill("manager-1")
        self.cluster.start("manager-1")

        def secure_url():
            urls = (one["url"] for one in self.cluster.client.api("GET", "gateway")["listeners"])
            return next((url.rstrip("/") for url in urls if url.startswith("https:")), None)

        url = until("a gateway has TLS", secure_url)
        curl = ["curl", "-sS", "--http2", "--noproxy", "*", "--cacert", self.cluster.ca, "--max-time", str(PATIENCE)]

        def call(path, *flags):
            """Returns the version, the status and the size of the response."""
            line = [*curl, "-o", "/dev/null", "-w", "%{http_version} %{http_code} %{size_download}", *flags, url + path]
            return tuple(map(int, subprocess.check_output(line, text=True).split()))

        def logged(path):
            (record,) = until(f"{path} is logged", lambda: self.collector.find("quorate.access", {"url.path": path}))
            return record.labels

        echo = str(HERE.parent / "gateway/agents/echo.py")
        self.cluster.deploy("web", command=sys.executable, args=[echo], expose={"auth": "none"})
        self.configure(endpoint=self.collector.url)
        until("the gateway exports", lambda: call("/web/warm-up") and self.collector.find("quorate.traces"))
        for path, flags, status, agent in (
            ("/web/get", [], 200, "web"),
            ("/web/post", ["-d", "hello"], 200, "web"),
            ("/web/put", ["-X", "PUT"], 200, "web"),
            ("/nobody/head", ["--head"], 401, None),
        ):
            version, received, size = call(path, *flags)
            keys = ("http.response.status_code", "http.response.body.size", "quorate.agent", "client.address", "error.type")
            self.assertEqual((version, received), (2, status), path)
            self.assertEqual([logged(path).get(key) for key in keys], [status, size, agent, "127.0.0.1", None], path)

        streams = [
            *curl,
            "--no-buffer",
            "--parallel",
            f"{url}/web/endless?ticks=1",
            "-o",
            "-",
            f"{url}/web/short",
            "-o",
            "/dev/null",
        ]
        with subprocess.Popen(streams, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as client:
            try:
                self.assertEqual(client.stdout.readline(), b"tick\n")
                logged("/web/short")
                self.assertEqual(self.collector.find("quorate.access", {"url.path": "/web/endless"}), [])
            finally:
                client.kill()
        self.assertGreaterEqual(logged("/web/endless")["http.response.body.size"], 5)
