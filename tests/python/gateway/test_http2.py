"""HTTP/2 between clients and the gateway, with curl, Chromium and single frames."""

import hashlib
import json
import os
import signal
import socket
import ssl
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress

from harness import PATIENCE, until
from harness.browser import chromium
from playwright.sync_api import sync_playwright

from .gateway_case import HERE, MANAGERS
from .https_case import ADDRESSES, DOMAIN, HttpsTest

WEB = f"web.{DOMAIN}"

DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, END_HEADERS = 1, 4


class Frames:
    """An HTTP/2 connection."""

    def __init__(self, connection: ssl.SSLSocket) -> None:
        self.connection = connection
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(SETTINGS, 0, 0, b"")

    def send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.connection.sendall(len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload)

    def post(self, stream: int, path: str) -> None:
        fields = {":method": "POST", ":scheme": "https", ":authority": DOMAIN, ":path": path, "quorate-key": "k"}
        block = b"".join(bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in fields.items())
        self.send(HEADERS, END_HEADERS, stream, block)

    def read(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            data += (more := self.connection.recv(count - len(data)))
            assert more, "the gateway closed the connection"
        return data

    def next(self, kind: int) -> bytes:
        """The payload of the next frame of this kind."""
        while True:
            head = self.read(9)
            payload = self.read(int.from_bytes(head[:3], "big"))
            if head[3] == kind:
                return payload


class Http2(HttpsTest):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.deploy_echo("web", replicas=2, expose={"affinity": "cookie"})

    def setUp(self):
        until("the certificates have the domain", lambda: all(self.serial(WEB, manager) for manager in MANAGERS))

    @contextmanager
    def frames(self) -> Iterator[Frames]:
        context = ssl.create_default_context(cafile=self.root)
        context.set_alpn_protocols(["h2"])
        raw = socket.create_connection((ADDRESSES[1], self.port), timeout=PATIENCE)
        with context.wrap_socket(raw, server_hostname=DOMAIN) as connection:
            yield Frames(connection)

    def test_an_upload_that_is_reset_without_an_error_is_not_delivered(self):
        self.cluster.deploy_script("hook", HERE / "agents/inbox.py", expose={"protocol": "webhook", "auth": "none"})
        with self.frames() as frames:
            frames.post(1, "/hook")
            frames.send(DATA, END_STREAM, 1, b"first")
            frames.next(HEADERS)
            # The delivery would race with the end of the stream, so one attempt could pass by chance.
            for stream in range(3, 63, 2):
                frames.post(stream, "/hook")
                frames.send(DATA, 0, stream, b"trunc")
                # Another call gives the gateway the time to read that part.
                self.curl(WEB)
                frames.send(RST_STREAM, 0, stream, bytes(4))
            frames.post(63, "/hook")
            frames.send(DATA, END_STREAM, 63, b"last")
            frames.next(HEADERS)
        until("the last one has arrived", lambda: "last" in self.cluster.cli("agent", "logs", "hook"))
        self.assertNotIn("trunc", self.cluster.cli("agent", "logs", "hook"))

    def test_a_connection_has_few_streams_and_room_for_all_their_uploads(self):
        with self.frames() as frames:
            settings = dict(struct.iter_unpack(">HI", frames.next(SETTINGS)))
            window = 65535 + int.from_bytes(frames.next(WINDOW_UPDATE), "big")
        streams, window_of_stream = settings[3], settings[4]
        self.assertEqual((streams, window), (32, 32 * window_of_stream))

    def test_a_browser_queues_the_assets_of_a_page_below_the_limit_on_calls(self):
        self.cluster.cli("cluster", "settings", "gateway.max_per_client=64")
        self.addCleanup(self.cluster.cli, "cluster", "settings", "--unset", "gateway.max_per_client")
        load = """() => Promise.all(Array.from({length: 100}, async (_, n) => {
            const response = await fetch(`/${n}?sleep=1`);
            return `${response.status} ${(await response.json()).headers?.via}`;
        }))"""
        args = ["--no-proxy-server", f"--host-resolver-rules=MAP {WEB} {ADDRESSES[1]}, MAP * ~NOTFOUND", "--disable-gpu"]
        with (
            sync_playwright() as playwright,
            closing(playwright.chromium.launch(executable_path=chromium.__file__, args=args, timeout=PATIENCE * 1000)) as browser,
        ):
            page = browser.new_page(ignore_https_errors=True)
            page.goto(f"https://{WEB}:{self.port}/?Content-Type=text/html", timeout=PATIENCE * 1000)
            self.assertEqual(set(page.evaluate(load)), {"200 2 quorate"})

    def test_it_can_be_turned_off(self):
        def all_speak(version: str) -> bool:
            lines = (self.curl_line(WEB, "/", "-w", "\n%{http_version}", manager=manager) for manager in MANAGERS)
            return all(
                subprocess.run(line, capture_output=True, text=True, check=False).stdout.endswith(version) for line in lines
            )

        self.cluster.cli("cluster", "settings", "gateway.http2=false")
        self.addCleanup(until, "HTTP/2 is back", lambda: all_speak("\n2"))
        self.addCleanup(self.cluster.cli, "cluster", "settings", "--unset", "gateway.http2")
        until("HTTP/1.1 is negotiated", lambda: all_speak("\n1.1"))

    def test_a_restarted_manager_has_the_domain_in_its_first_handshake(self):
        def connected() -> ssl.SSLSocket | None:
            with suppress(ConnectionRefusedError):
                return self.handshake(WEB, 2)
            return None

        self.cluster.kill("manager-2")
        self.addCleanup(self.restart, 2)
        self.cluster.start("manager-2")
        until("the gateway responds", connected).close()

    def test_it_is_negotiated_and_the_agent_gets_http_1(self):
        for manager in MANAGERS:
            body, version = self.curl(DOMAIN, "/web/x?y", "-w", "\n%{http_version}", manager=manager).split("\n")
            seen = json.loads(body)
            self.assertEqual((version, seen["path"], seen["headers"]["via"]), ("2", "/x?y", "2 quorate"))
            self.assertEqual(seen["headers"]["host"], f"{DOMAIN}:{self.port}")

    def test_split_cookies_are_joined(self):
        for replica in (1, 2):
            cookies = ("-H", "cookie: a=1", "-H", f"cookie: quorate-replica={replica}")
            head, body = self.curl(WEB, "/", "--include", *cookies).split("\n\n")
            self.assertEqual(json.loads(body)["headers"]["cookie"], f"a=1; quorate-replica={replica}")
            self.assertRegex(head, r"^HTTP/2 200")
            self.assertNotIn("set-cookie", head)

    def test_uploads_arrive_whole_with_and_without_a_length(self):
        data, file = os.urandom(5 << 20), self.cluster.home / "upload"
        file.write_bytes(data)
        for flags in (("--data-binary", f"@{file}"), ("--upload-file", "-")):
            seen = json.loads(subprocess.check_output(self.curl_line(WEB, "/", *flags), input=data))
            self.assertEqual((seen["sha256"], seen["headers"]["via"]), (hashlib.sha256(data).hexdigest(), "2 quorate"))

    def test_head_gets_no_body_from_the_gateway(self):
        self.assertRegex(self.curl(DOMAIN, "/_healthz", "--head"), r"^HTTP/2 200")
        self.assertRegex(self.curl(DOMAIN, "/missing/", "--head"), r"^HTTP/2 401")

    def test_streams_of_one_connection_count_as_calls(self):
        self.cluster.cli("cluster", "settings", "gateway.max_per_client=4")
        self.addCleanup(self.cluster.cli, "cluster", "settings", "--unset", "gateway.max_per_client")
        until("the setting applies", lambda: "429" in self.curl(WEB, "/?sleep=1&n=[1-5]", "--parallel", "-w", "%{http_code} "))
        output = self.cluster.home / "ticks"
        line = self.curl_line(WEB, "/?ticks=[1-5]", "--parallel", "--no-buffer", "--output", f"{output}#1")
        with ExitStack() as stack:
            stack.callback(stack.enter_context(subprocess.Popen(line)).kill)

            def outcomes() -> list[str]:
                files = self.cluster.home.glob("ticks?")
                return sorted("tick" if file.read_text().startswith("tick\n" * 3) else file.read_text() for file in files)

            until("four streams flow", lambda: outcomes().count("tick") == 4)
            until("one is refused", lambda: "4 calls in flight" in outcomes()[-1])
        until("the calls have ended", lambda: self.curl(WEB, "/", "-w", "%{http_code}").endswith("200"))

    def test_an_upgrade_works_over_http_1(self):
        with self.handshake(WEB) as connection, connection.makefile("rb") as lines:
            connection.sendall(f"GET / HTTP/1.1\r\nHost: {WEB}\r\nConnection: upgrade\r\nUpgrade: shout\r\n\r\n".encode())
            self.assertIn(b" 101 ", lines.readline())
            while lines.readline().strip():
                pass
            connection.sendall(b"hello\n")
            self.assertEqual(lines.readline(), b"HELLO\n")

    def test_a_stopping_manager_finishes_its_calls(self):
        line = self.curl_line(WEB, "/", "--upload-file", "-", manager=3)
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as upload:
            # More than all buffers hold, so the call has reached the agent when this returns.
            data = bytes(32 << 20)
            upload.stdin.write(data)
            self.cluster.signal("manager-3", signal.SIGTERM)
            self.addCleanup(self.restart, 3)
            self.addCleanup(self.cluster.kill, "manager-3")
            until("the port is closed", lambda: not self.serial(WEB, 3))
            seen = json.loads(upload.communicate(b"end")[0])
        self.assertEqual((seen["sha256"], seen["headers"]["via"]), (hashlib.sha256(data + b"end").hexdigest(), "2 quorate"))
