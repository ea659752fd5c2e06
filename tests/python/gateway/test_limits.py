"""The gateway's limits for each source and each token."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPException
from threading import Event

from harness import until

from .gateway_case import GatewayTest


def is_closed(connection):
    try:
        return connection.recv(4096, socket.MSG_DONTWAIT) == b""
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


class Limits(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.configure(2, max_connections=40, max_per_client=4, max_rate=2, wait="2s", trusted_proxies=["127.0.0.9"])
        cls.deploy_echo("web", expose={"auth": "none"})
        until("it answers", lambda: all(cls().call("/web/", manager=manager).status == 200 for manager in (1, 2)))

    def exhaust(self, path="/web/", **options):
        """Sends requests until one is rejected for its rate."""

        def limited():
            replies = (self.call(path, **options) for _ in range(12))
            return next((reply for reply in replies if reply.status == 429 and reply.json["code"] == "rate_limited"), None)

        self.assertEqual(until("the rate is exceeded", limited).headers["Retry-After"], "1")

    def test_rates_apply_to_each_token_and_each_source(self):
        self.exhaust(token=self.caller("slow", "web", "--rate", "2"))
        self.assertEqual(self.call("/web/").status, 200)
        self.exhaust("/missing/", token="qat_wrong", manager=2, source="127.0.0.2")
        self.assertEqual(self.call("/web/", manager=2, source="127.0.0.2").status, 200)
        self.assertEqual(self.call("/web/", token=None, manager=2, source="127.0.0.3").status, 200)

    def test_behind_a_trusted_proxy_the_rate_applies_to_the_client(self):
        proxy = {"token": None, "manager": 2, "source": "127.0.0.9"}
        self.exhaust(headers={"X-Forwarded-For": "192.0.2.1"}, **proxy)
        other = self.call("/web/", headers={"X-Forwarded-For": "192.0.2.1, 192.0.2.2"}, **proxy)
        self.assertEqual(other.json["headers"]["x-forwarded-for"], "192.0.2.2")

    def test_a_token_has_a_limited_number_of_calls_and_connections(self):
        for name, source in (("direct", "127.0.0.4"), ("proxied", "127.0.0.9")):
            greedy = {"token": self.caller(name, "web"), "manager": 2, "source": source}
            with ExitStack() as streams:
                held = [streams.enter_context(self.stream("/web/?ticks=1", **greedy)).status for _ in range(4)]
                self.assertEqual((held, self.call("/web/", **greedy).json.get("code")), ([200] * 4, "overloaded"))
                self.assertEqual(self.call("/web/", manager=2, source=source).status, 200)
            until("its calls have ended", lambda greedy=greedy: self.call("/web/", **greedy).status == 200)

    def test_anonymous_calls_leave_room_for_tokens(self):
        def hold(number):
            client = {"X-Forwarded-For": f"192.0.2.{100 + number}"}
            return streams.enter_context(self.stream("/web/?ticks=1", headers=client, token=None, manager=2, source="127.0.0.9"))

        with ExitStack() as streams:
            self.assertEqual([hold(number).status for number in range(21)][-1], 429)
            self.assertEqual(self.call("/web/", manager=2).status, 200)
        until("they have ended", lambda: self.call("/web/", token=None, manager=2, source="127.0.0.8").status == 200)

    def test_http2_is_not_served_without_tls(self):
        with closing(self.connect()) as connection:
            connection.connect()
            connection.sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            self.assertIn(connection.sock.recv(5), (b"", b"HTTP/"))

    def test_silent_connections_keep_nobody_out_and_time_out(self):
        with ExitStack() as stack:
            silent = []
            for number in range(100):
                connection = stack.enter_context(closing(self.connect(2, f"127.0.1.{1 + number % 10}")))
                connection.connect()
                connection.sock.settimeout(None)
                connection.sock.sendall(b"GET /web/ HTTP/1.1\r\nX-Slow: ")
                silent.append(connection.sock)
            self.assertEqual(self.call("/web/", manager=2).status, 200)
            self.assertLessEqual(sum(not is_closed(connection) for connection in silent), 20)
            until("all have timed out", lambda: all(is_closed(connection) for connection in silent))

    def test_oversized_headers_are_rejected(self):
        self.assertEqual(self.call("/web/", headers={f"X-{number}": "x" for number in range(101)}).status, 431)
        with suppress(ConnectionError):
            self.assertEqual(self.call("/web/", headers={"X-Large": "x" * 200_000}).status, 431)

    def test_the_wait_for_a_replica_is_bounded(self):
        self.deploy_echo("unplaced", wait=False, constraints="nowhere")
        reply = self.call("/unplaced/", manager=2)
        self.assertEqual((reply.status, reply.json["code"]), (503, "agent_unavailable"))
        # Its own check makes it ready, although it does not listen.
        self.deploy_echo("deaf", env={"START_SECONDS": "3600"}, health={"kind": "exec", "command": ["true"]})
        until("the gateway stops waiting", lambda: self.call("/deaf/", manager=2).status == 502)

    def test_anonymous_calls_wait_for_a_generation_that_is_public(self):
        spec = {"replicas": 2, "update": {"settle_seconds": 0}}
        self.deploy_echo("opening", **spec)
        never_ready = {"kind": "ready", "grace_seconds": 3600}
        self.deploy_echo("opening", wait=False, allow_dangers=("public",), health=never_ready, expose={"auth": "none"}, **spec)
        until("the old generation serves", lambda: self.call("/opening/", manager=2).status == 200)
        self.assertEqual(self.call("/opening/", token=None, manager=2, source="127.0.0.7").status, 503)

    def test_the_cluster_keeps_working_under_a_flood(self):
        done = Event()

        def flood(number):
            while not done.is_set():
                with suppress(OSError, HTTPException):
                    self.call(f"/missing-{number}/", token=None, manager=1 + number % 3, source="127.0.2.1")

        with ThreadPoolExecutor(24) as threads:
            try:
                for number in range(24):
                    threads.submit(flood, number)
                self.deploy_echo("meanwhile")
                self.assertEqual(self.call("/meanwhile/").status, 200)
            finally:
                done.set()
