"""HTTP through the gateway: headers, streams, the choice of a replica, and calls during updates, drains and sleep."""

import hashlib
import json
import os
import ssl
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPSConnection
from urllib.parse import urlencode, urlsplit

from harness import until

from .gateway_case import MANAGERS, GatewayTest
from .sync_case import assert_answers_follow_saves, deploy_notes


class Http(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.deploy_echo("web", replicas=2)

    def test_the_agent_gets_the_request_without_the_token_and_forged_headers(self):
        body = os.urandom(3 << 20)
        forged = {"X-Forwarded-For": "192.0.2.1", "Quorate-Caller": "token:admin", "Quorate-Port": "22", "Cookie": "a=1"}
        for manager in MANAGERS:
            host = urlsplit(self.urls[manager - 1]).netloc
            seen = self.call("/web/a%2Fb//c?x=1", "PUT", iter([body]), forged, manager=manager).json
            self.assertEqual((seen["path"], seen["sha256"]), ("/a%2Fb//c?x=1", hashlib.sha256(body).hexdigest()))
            expected = {
                "host": host,
                "accept-encoding": "identity",
                "transfer-encoding": "chunked",
                "cookie": "a=1",
                "via": "1.1 quorate",
                "quorate-caller": "token:everyone",
                "quorate-hops": "1",
                "x-forwarded-for": "127.0.0.1",
                "x-forwarded-host": host,
                "x-forwarded-proto": "http",
                "x-forwarded-prefix": "/web",
            }
            self.assertEqual(seen["headers"], expected)

    def test_redirects_and_cookies_follow_the_agents_url(self):
        def published(name, value, host=None):
            path = ("/?" if host else "/web/?") + urlencode({name: value})
            return self.call(path, headers={"Host": host} if host else {}).headers[name]

        self.assertEqual(published("Location", "/login"), "/web/login")
        self.assertEqual(published("Location", f"{self.urls[0]}/login"), "/web/login")
        self.assertEqual(published("Location", "https://id.example/auth"), "https://id.example/auth")
        self.assertEqual(published("Set-Cookie", "a=1; Path=/"), "a=1; Path=/web")
        self.assertIsNone(published("Service-Worker-Allowed", "/"))
        self.assertIsNone(published("Quorate-Revision", "1"))
        for name, value in (("Location", "/login"), ("Set-Cookie", "a=1; Path=/"), ("Service-Worker-Allowed", "/")):
            self.assertEqual(published(name, value, "web.localhost"), value)
        bare = self.call("/web?a=1")
        self.assertEqual((bare.status, bare.headers["Location"]), (308, "/web/?a=1"))

    def test_a_redirect_works_when_a_path_begins_with_the_agents_name(self):
        def redirected(path, to):
            return self.call(f"/admin{path}?" + urlencode({"status": 302, "Location": to})).headers["Location"]

        spec = {"env": {"PATHS": "/ /admin/ /admin/login /cart /start /admin/token", "ONCE": "/admin/token"}}
        self.deploy_echo("admin", **spec)
        one_time_link = redirected("/start", "/admin/token")
        self.assertEqual([self.call(one_time_link).status for _ in range(2)], [200, 404])
        self.assertEqual(redirected("/start", "/admin/login?next=1"), "/admin/admin/login?next=1")
        self.assertEqual(redirected("/admin/login", "/admin/"), "/admin/admin/")
        # These come from an agent that heeds `X-Forwarded-Prefix`.
        self.assertEqual(redirected("/start", "/admin/cart"), "/admin/cart")
        self.assertEqual(redirected("/admin/", "/admin/cart"), "/admin/cart")
        self.assertEqual(redirected("/admin/", "/admin/admin/login"), "/admin/admin/login")
        page = {"Referer": f"{self.urls[0]}/admin/start"}
        form = self.call("/admin/login?next=1", "POST", b"x", page)
        self.assertEqual((form.status, form.headers["Location"]), (307, "/admin/admin/login?next=1"))
        self.assertEqual([self.call(path, headers=page).status for path in ("/admin/cart", "/admin/missing")], [200, 404])
        # The agent `web` answers every other path.
        self.assertEqual(self.call("/web/a?status=404", headers={"Referer": f"{self.urls[0]}/web/"}).status, 404)
        for adds_prefix, expected in ((True, "/admin/"), (False, "/admin/admin/")):
            self.deploy_echo("admin", expose={"adds_prefix": adds_prefix}, **spec)
            self.assertEqual(redirected("/start", "/admin/"), expected)

    def test_a_link_without_the_prefix_returns_to_the_agent_of_its_page(self):
        def follow(path, page, accept="*/*", **options):
            link = {"Upgrade-Insecure-Requests": "1"} if accept == "text/html" else {}
            reply = self.call(path, headers={"Referer": page, "Accept": accept} | link, **options)
            return reply.status, reply.headers["Location"]

        self.deploy_echo("open", expose={"auth": "none"})
        private, public = f"{self.urls[0]}/web/a/b", f"{self.urls[0]}/open/"
        self.assertEqual(follow("/static/site.css?v=1", private), (307, "/web/static/site.css?v=1"))
        self.assertEqual(follow("/", private, "text/html"), (307, "/web/"))
        self.assertEqual(follow("/open/", private, "text/html"), (200, None))
        self.assertEqual(follow("/open/", private), (307, "/web/open/"))
        self.assertEqual(follow("/static/site.css", "http://other.example/web/"), (404, None))
        # Without a token, neither the page nor the path shows which agents exist.
        self.assertEqual(follow("/static/site.css", private, token=None), (401, None))
        for path in ("/web/", "/missing/"):
            self.assertEqual(follow(path, public, token=None), (307, f"/open{path}"))
        self.assertEqual(follow("/web/", public, token=self.token[:20] + self.caller("x", "x")[20:]), (401, None))

    def test_a_cookie_keeps_a_page_with_its_websocket_through_an_update(self):
        def cookie_of(response):
            return {"Cookie": response.headers["Set-Cookie"].partition(";")[0]}

        spec = {"replicas": 2, "expose": {"affinity": "cookie"}, "update": {"settle_seconds": 0}}
        self.deploy_echo("sticky", env={"VERSION": "1"}, **spec)
        self.assertIsNone(self.call("/web/").headers["Set-Cookie"])
        self.assertRegex(self.call("/sticky/", headers={"Cookie": "quorate-replica=9"}).headers["Set-Cookie"], "^[a-z-]+=[12];")
        page = self.call("/sticky/")
        self.assertEqual(page.headers["Set-Cookie"], f"quorate-replica={page.replica[-1]}; Path=/sticky; HttpOnly; SameSite=Lax")
        with self.stream("/sticky/", headers=cookie_of(page) | {"Connection": "upgrade", "Upgrade": "shout"}) as socket:
            self.assertEqual(socket.headers["Quorate-Target"], page.replica)

            def uploads():
                replies = [self.call("/sticky/", "POST", b"x", cookie_of(socket), manager=one) for one in MANAGERS * 3]
                return {(reply.replica, reply.json["version"], reply.headers["Set-Cookie"]) for reply in replies}

            self.assertEqual(uploads(), {(page.replica, "1", None)})
            self.deploy_echo("sticky", env={"VERSION": "2"}, wait=False, **spec)
            until("it drains", lambda: self.call("/sticky/", headers=cookie_of(page)).replica != page.replica)
            self.assertEqual(uploads(), {(page.replica, "1", None)})
        self.deploy_echo("sticky", env={"VERSION": "2"}, **spec)
        moved = self.call("/sticky/", headers=cookie_of(socket))
        self.assertEqual((moved.json["version"], cookie_of(moved)), ("2", {"Cookie": f"quorate-replica={moved.replica[-1]}"}))

    def test_streams_and_upgrades_are_relayed(self):
        for manager in MANAGERS:
            with self.stream("/web/?ticks=1", manager=manager) as ticks:
                self.assertEqual(ticks.read(10), b"tick\ntick\n")
            with closing(self.connect(manager)) as connection:
                headers = {"Authorization": f"Bearer {self.token}", "Connection": "upgrade", "Upgrade": "shout"}
                connection.request("GET", "/web", headers=headers)
                self.assertEqual(connection.getresponse().status, 101)
                connection.sock.sendall(b"hello\n")
                self.assertEqual(connection.sock.recv(6), b"HELLO\n")

    def test_with_sync_a_server_sent_event_follows_the_save_of_its_write(self):
        deploy_notes(self, "notes", "http")
        with self.stream("/notes/?" + urlencode({"triggers": self.cluster.home})) as stream:
            events = (line.removeprefix(b"data:").strip().decode() for line in stream if line.startswith(b"data:"))

            def ask(name):
                (self.cluster.home / name).touch()
                return next(events)

            assert_answers_follow_saves(self, "notes", ask)

    def test_a_call_goes_to_the_replica_with_the_fewest_in_flight(self):
        self.deploy_echo("pair", replicas=2)
        until("both listen", lambda: len({self.call("/pair/").replica for _ in range(8)}) == 2)
        with self.stream("/pair/?ticks=1") as busy:
            answered = Counter(self.call("/pair/").replica for _ in range(60))
        # A tie is possible while the previous response is being completed, or a replica is still avoided after its start.
        self.assertLess(answered[busy.headers["Quorate-Target"]], 10, answered)

    def test_a_key_selects_the_same_replica_through_every_manager(self):
        def replicas(key):
            return frozenset(self.call("/web/", headers={"Quorate-Key": key}, manager=one).replica for one in MANAGERS * 2)

        self.assertEqual({replicas(f"user-{number}") for number in range(8)}, {frozenset(["web/1"]), frozenset(["web/2"])})

    def test_connections_are_reused_and_a_closed_one_fails_no_read(self):
        pinned = {"headers": {"Quorate-Key": "one"}}
        until("one is reused", lambda: len({self.call("/web/", **pinned).json["connection"] for _ in range(2)}) == 1)
        self.assertEqual({self.call("/web/?hang-up=1", **pinned).status for _ in range(100)}, {200})

    def test_a_call_wakes_a_sleeping_agent_which_then_sleeps_again(self):
        self.deploy_echo("napper", sleep_after_seconds=1, env={"START_SECONDS": "0.5"})
        for manager in (2, 3):
            until("it sleeps", lambda: self.cluster.client.agent("napper").get("sleeping"))
            with ThreadPoolExecutor(8) as calls:
                replies = calls.map(lambda _, manager=manager: self.call("/napper/", "POST", b"x", manager=manager), range(8))
                self.assertEqual([reply.status for reply in replies], [200] * 8)

    @contextmanager
    def steady_calls(self, agent):
        """Calls without a pause through every manager, and yields the versions that answer. No call may fail."""
        versions, done = Counter(), threading.Event()

        def keep_calling(manager):
            while not done.is_set():
                reply = self.call(f"/{agent}/?sleep=0.2", "POST", b"x", manager=manager)
                self.assertEqual(reply.status, 200, reply.body)
                versions[reply.json["version"]] += 1

        with ThreadPoolExecutor(9) as threads:
            callers = [threads.submit(keep_calling, manager) for manager in MANAGERS * 3]
            try:
                until("calls are answered", lambda: versions)
                yield versions
            finally:
                done.set()
                for caller in callers:
                    caller.result()

    def test_a_rolling_update_and_a_drain_fail_no_call(self):
        for name, replicas, policy in (("shop", 2, "at_least_once"), ("single", 1, "exclusive")):
            spec = {"replicas": replicas, "on_disconnect": policy, "update": {"settle_seconds": 1}}
            self.deploy_echo(name, env={"VERSION": "1"}, **spec)
            with self.subTest(name), self.steady_calls(name) as versions:
                self.deploy_echo(name, env={"VERSION": "2", "START_SECONDS": "0.5"}, **spec)
                container = self.cluster.client.agent(name)["container_name"]
                self.cluster.cli("container", "drain", container)
                self.cluster.cli("container", "undrain", container)
                self.assertNotEqual(self.cluster.client.agent(name)["container_name"], container)
                answered = versions["2"]
                until("the moved replica answers", lambda answered=answered: versions["2"] > answered + 9)

    def test_a_websocket_does_not_hold_up_the_only_replica(self):
        # The successor of an exclusive replica cannot start beside it.
        spec = {"stop_grace_seconds": 3600, "on_disconnect": "exclusive"}
        self.deploy_echo("chat", **spec)
        with self.stream("/chat/", headers={"Connection": "upgrade", "Upgrade": "shout"}) as upgraded:
            self.assertEqual(upgraded.status, 101)
            self.deploy_echo("chat", env={"VERSION": "2"}, **spec)
        self.assertEqual(self.call("/chat/").json["version"], "2")

    def test_a_stateless_replica_keeps_its_websocket_while_its_successor_serves(self):
        self.deploy_echo("board", stop_grace_seconds=3600)
        with self.stream("/board/", headers={"Connection": "upgrade", "Upgrade": "shout"}) as upgraded:
            self.assertEqual(upgraded.status, 101)
            self.deploy_echo("board", stop_grace_seconds=3600, env={"VERSION": "2"}, wait=False)
            until("the successor serves", lambda: self.call("/board/").json["version"] == "2")
        self.deploy_echo("board", stop_grace_seconds=3600, env={"VERSION": "2"})

    def test_a_pause_cuts_calls_off_and_refuses_new_ones(self):
        self.deploy_echo("runaway", stop_grace_seconds=3600)
        api = HTTPSConnection(
            urlsplit(self.cluster.endpoints[0]).netloc, context=ssl.create_default_context(cafile=self.cluster.ca)
        )
        with self.stream("/runaway/?ticks=1") as ticks, closing(api) as proxied:
            proxied.request(
                "GET", "/api/v1/agents/runaway/proxy/?ticks=1", headers={"Authorization": f"Bearer {self.cluster.token('admin')}"}
            )
            self.assertEqual(proxied.getresponse().status, 200)
            self.cluster.cli("agent", "pause", "runaway", "--wait=100s")
            self.assert_cut_off(ticks)
        reply = self.call("/runaway/")
        self.assertEqual((reply.status, reply.json["code"]), (503, "agent_unavailable"))

    def test_the_command_line_shows_the_url_and_the_calls_of_all_managers(self):
        self.deploy_echo("counted")
        for manager in MANAGERS:
            self.call("/counted/", manager=manager)
        self.call("/counted/?status=500", manager=2)
        url = f"{self.urls[0]}/counted/"
        self.assertIn(f"url: {url} or http://counted.localhost:", self.cluster.cli("agent", "get", "counted"))
        self.assertEqual(self.cluster.cli("gateway", "url", "counted"), f"{url}\n")
        listed = json.loads(self.cluster.cli("gateway", "ls", "-o", "json"))["items"]
        (calls,) = (agent["calls"] for agent in listed if agent["name"] == "counted")
        self.assertEqual((calls["count"], calls["errors"]), (4, 1))
        minutes = self.cluster.client.api("GET", "gateway/agents/counted")["minutes"]
        self.assertEqual((len(minutes), sum(minute["count"] for minute in minutes)), (15, 4))
