"""The package against a real cluster. Its agents are those of probe.py."""

import asyncio
import atexit
import os
import re
import signal
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib import metadata
from itertools import islice
from typing import Any
from unittest.mock import Mock, patch

from cluster import PACKAGE, PATIENCE, Cluster, until

import quorate
from quorate import AsyncClient, Client, Message, Outgoing
from quorate._state import Ledger

cluster: Cluster
client: Client


def probe(role: str, **fields: Any) -> dict[str, Any]:
    args = ("-B", str(PACKAGE / "tests/probe.py"), role)
    # Agents of one deployment may reach each other.
    labels = {"quorate.deployment": "py"}
    return {"name": f"py-{role}", "command": sys.executable, "args": args, "labels": labels, **fields}


def setUpModule() -> None:
    global cluster, client
    # A stream that never brings what a test waits for would hold it for ever.
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.alarm(4 * PATIENCE)
    cluster = Cluster("--no-adopt")
    atexit.register(cluster.close)
    client = cluster.client
    client.put_config("py-config", "first")
    client.put_secret("py-secret", b"hush")
    specs = [
        probe("echo", allow={"call": ["py-web"]}, configs=[{"name": "py-config"}], secrets=[{"name": "py-secret"}]),
        probe("web", health={"kind": "ready", "interval_seconds": 1}),
        probe(
            "blocked",
            mailbox={"ack_seconds": 5, "max_attempts": 1},
            health={"kind": "heartbeat", "interval_seconds": 1, "failures": 5},
        ),
        probe("journal", local_api="loopback"),
        probe("counter", handover="standby", health={"kind": "ready", "interval_seconds": 1}),
        probe("raw", checkpoint={"every_seconds": 1}),
    ]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda spec: client.deploy(spec, wait=PATIENCE), specs))


def ask(agent: str, payload: object = None, do: str = "") -> Any:
    return client.request(agent, payload, timeout=PATIENCE, headers={"do": do} if do else {}).payload


def printed(agent: str) -> list[str]:
    return [line["text"] for line in client.logs(agent)]


def checkpoints(agent: str) -> list[dict[str, Any]]:
    return list(client.api("GET", f"agents/{agent}/checkpoints")["items"])


class Backlogs(unittest.TestCase):
    def notes(self, name: str, seconds: list[float], **fields: Any) -> list[dict[str, Any]]:
        client.deploy({**probe("backlog", **fields), "name": name})
        self.addCleanup(client.remove, name)
        client.batch(Outgoing(f"{name}/1", {"number": number, "seconds": one}) for number, one in enumerate(seconds))
        notes = list(ask(f"{name}/1"))
        self.assertEqual([one["number"] for one in notes], list(range(len(seconds))))
        return notes

    def test_quick_messages_share_a_checkpoint_and_each_slow_one_has_its_own(self) -> None:
        notes = self.notes("py-backlog", [0] * 100 + [0.05] * 10)
        self.assertLess(notes[99]["saves"], 99)
        for count in ("saves", "ticks"):
            self.assertEqual(len({one[count] for one in notes[100:]}), 10, count)
        self.assertEqual({one["attempt"] for one in notes}, {1})

    def test_messages_behind_a_slow_one_can_still_expire(self) -> None:
        client.deploy({**probe("backlog"), "name": "py-expiry"}, wait=PATIENCE)
        self.addCleanup(client.remove, "py-expiry")
        quick = [Outgoing("py-expiry", {"number": number, "seconds": 0}) for number in range(40)]
        slow = Outgoing("py-expiry", {"number": 40, "seconds": 4})
        client.batch([*quick, slow, Outgoing("py-expiry", {"number": 41, "seconds": 0}, ttl_seconds=2)])
        self.assertEqual([one["number"] for one in ask("py-expiry")], list(range(41)))

    def test_messages_are_taken_singly_if_a_batch_could_harm_them(self) -> None:
        harms: dict[str, Any] = {"py-shared": {"replicas": 2}, "py-once": {"mailbox": {"max_attempts": 1}, "retry": {}}}
        for name, fields in harms.items():
            self.assertEqual([one["saves"] for one in self.notes(name, [0] * 10, **fields)], list(range(10)), name)


class Agents(unittest.TestCase):
    def test_a_payload_comes_back_as_it_was_sent(self) -> None:
        for payload in (None, "", "é\n", b"\0\xff", 0, False, {"a": [1.5, None]}, os.urandom(200_000)):
            self.assertEqual(ask("py-echo", payload), payload)
        self.assertEqual(client.request("py-echo", "now", transient=True, timeout=PATIENCE).payload, "now")

    def test_a_handler_subscribes_and_carries_the_trace_on(self) -> None:
        ask("py-echo")
        inbox = client.inbox("py-told", subscribe=["py.told"])
        with quorate.trace() as trace:
            client.send("topic:py.news.eur", 1)
        client.send("topic:py.news.usd", 2)
        first, second = islice(inbox, 2)
        self.assertEqual((first.sender, first.payload, first.traceparent), ("py-echo/1", ["py.news.eur", 1], trace))
        self.assertNotIn(second.traceparent, (None, trace))

    def test_it_reads_its_inputs_and_waits_for_later_ones(self) -> None:
        self.assertEqual(ask("py-echo", do="inputs"), ["first", "hush"])
        version = client.api("GET", "configs")["items"][0]["version"]
        with ThreadPoolExecutor() as pool:
            later = pool.submit(ask, "py-echo", version, do="inputs")
            client.put_config("py-config", "second")
            self.assertEqual(later.result(), ["second", "hush"])

    def test_it_calls_another_agent(self) -> None:
        with quorate.trace() as trace:
            got = ask("py-echo", {"path": "/a?b=c"}, do="call")
            posted = ask("py-echo", {"path": "broken", "json": {"n": 1}}, do="call")
        self.assertEqual(got, [200, ["GET", "/a?b=c", trace, None]])
        self.assertEqual(posted, [503, ["POST", "/broken", trace, {"n": 1}]])

    def test_its_errors_have_types(self) -> None:
        self.assertEqual(ask("py-echo", "stranger", do="send"), "Forbidden")
        self.assertEqual(ask("py-echo", "py-nobody", do="send"), "NotFound")
        self.assertEqual(ask("py-echo", "topic:py.*", do="send"), "Invalid")

    def test_a_reply_that_is_too_large_is_not_tried_again(self) -> None:
        with self.assertRaises(quorate.NoReply):
            client.request("py-echo", headers={"do": "swell"}, timeout=1, ttl_seconds=600)
        (dead,) = until("it is dead", lambda: client.dead_letters("py-echo"))
        self.assertEqual((dead["reason"], dead["attempts"]), ("rejected", 1))
        self.assertIn("TooLarge", dead["detail"])

    def test_a_blocked_event_loop_loses_neither_its_message_nor_its_health(self) -> None:
        with patch("quorate._hub.ROUND_SECONDS", 1), quorate.trace() as trace:
            self.assertEqual(ask("py-blocked", 6.5), {"attempt": 1, "sum": sum(range(70)), "traces": [trace]})
        self.assertEqual(client.agent("py-blocked")["restarts"], 0)

    def test_failures_leave_each_message_in_the_state_once_and_in_order(self) -> None:
        client.batch(Outgoing("py-journal", line) for line in ["a", "fail", "b", "reject", "c"])
        self.assertEqual(ask("py-journal", "read"), ["a", "fail", "b", "c"])
        (dead,) = client.dead_letters("py-journal")
        self.assertEqual((dead["detail"], Message.of(dead["message"]).payload), ("never", "reject"))

        # It dies between its checkpoint and its reply. The next process gives that reply, and does not handle it again.
        self.assertEqual(ask("py-journal", "die"), "attempt 1")
        self.assertEqual(ask("py-journal", "read"), ["a", "fail", "b", "c", "die"])
        until("it was started again", lambda: client.agent("py-journal")["restarts"] == 1)

    def test_a_move_finishes_the_message_at_hand_and_hands_the_state_to_one_that_stands_by(self) -> None:
        _, epoch = ask("py-counter")
        with ThreadPoolExecutor() as pool:
            lingering = pool.submit(ask, "py-counter", "linger")
            until("it lingers", lambda: "lingers" in printed("py-counter"))
            self.assertEqual(checkpoints("py-counter"), [])
            client.api("POST", "agents/py-counter/migrate", {})
            self.assertEqual(lingering.result(), [2, epoch])
        count, later = ask("py-counter")
        self.assertEqual(count, 3)
        self.assertGreater(later, epoch)

    def test_sent_replies_leave_the_checkpoint_after_a_stop_and_after_a_crash(self) -> None:
        def latest() -> Any:
            return client.api("GET", f"agents/py-reporter/checkpoints/{checkpoints('py-reporter')[-1]['version']}")

        client.deploy(probe("reporter", checkpoint={}))
        ask("py-reporter")
        client.api("POST", "agents/py-reporter/pause")
        until("it has stopped", lambda: client.agent("py-reporter")["container"] is None)
        with self.subTest("stop"):
            self.assertEqual(list(latest()["handled"]), [])
        client.api("POST", "agents/py-reporter/resume")
        os.kill(ask("py-reporter")["pid"], signal.SIGKILL)
        self.assertEqual(ask("py-reporter")["asked"], 3)
        self.assertEqual([reply["json"]["asked"] for reply in latest()["handled"].values() if "json" in reply], [3])

    def test_bytes_are_saved_when_they_are_asked_for_and_at_a_signal(self) -> None:
        self.assertEqual(ask("py-raw", b"a"), b">a")
        until("it is saved", lambda: any(one["bytes"] == 2 for one in checkpoints("py-raw")))
        self.assertEqual(ask("py-raw", b"!"), b">a!")
        self.assertEqual(ask("py-raw", b"b"), b">a!b")

    def test_the_graph_goes_on_where_it_was(self) -> None:
        inbox = client.inbox("py-graph", subscribe=["graph.done"])
        script = str(PACKAGE / "tests/graph.py")
        spec = {"name": "graph", "kind": "job", "command": sys.executable, "args": ["-B", script]}
        client.deploy({**spec, "env": {"THINK_SECONDS": "1000"}, "stop_grace_seconds": 1})
        with client.logs("graph", follow=True) as lines:
            next(line for line in lines if line["text"] == "step 1: plan")
        client.api("POST", "agents/graph/stop")
        until("it has stopped", lambda: client.agent("graph")["state"] == "stopped")
        client.deploy({**spec, "env": {"THINK_SECONDS": "0"}, "stop_grace_seconds": 1})
        client.api("POST", "agents/graph/start")
        self.assertEqual(next(iter(inbox)).payload["steps"], 10)
        self.assertIn("begins at `research` after 1 steps", printed("graph"))


class Operators(unittest.TestCase):
    def test_the_environment_names_the_cluster_and_a_dead_manager_is_passed_over(self) -> None:
        env = {
            "QUORATE_ENDPOINT": f"127.0.0.1:1,{cluster.endpoints[1]}",
            "QUORATE_TOKEN_FILE": str(cluster.directory / "admin.token"),
            "QUORATE_CA": str(cluster.directory / "ca.pem"),
        }
        with patch.dict(os.environ, env, clear=True):
            with Client() as other:
                self.assertIn("py-echo", [agent["name"] for agent in other.agents()])
            self.assertRaises(quorate.Unauthenticated, Client(token="qat_wrong").agents)
            self.assertRaises(quorate.Unavailable, Client("127.0.0.1:1", patience=0).agents)
            self.assertRaisesRegex(ValueError, "plain text", Client, "http://example.org:7400")

    def test_only_the_ca_that_is_given_is_trusted(self) -> None:
        other = cluster.home / "other"
        subprocess.run([cluster.program, "cluster", "init", "--out", other], check=True, capture_output=True)
        with self.assertRaisesRegex(quorate.Unavailable, "untrusted"):
            Client(directory=cluster.directory, ca=other / "ca.pem").agents()
        env = {"QUORATE_TOKEN": "qat_mine", "QUORATE_CA": str(cluster.directory / "ca.pem")}
        with patch.dict(os.environ, env, clear=True):
            self.assertRaisesRegex(ValueError, "token", Client, cluster.endpoints, ca=other / "ca.pem")

    def test_a_deployment_has_logs_and_events(self) -> None:
        with client.events(kind="agent") as events:
            client.deploy({"name": "py-job", "kind": "job", "command": "echo", "args": ["hello"]}, wait=PATIENCE)
            self.assertTrue(any(event["name"] == "py-job" for event in events))
        self.assertIn("hello", [line["text"] for line in client.logs("py-job", follow=True)])
        client.remove("py-job")
        self.assertRaises(quorate.Invalid, client.deploy, {"name": "py-job"})
        broken = {"name": "py-broken", "kind": "job", "command": "sh", "args": ["-c", "exit 3"], "restart": "never"}
        client.deploy(broken)
        until("it has failed", lambda: client.agent("py-broken")["state"] == "failed")
        self.assertRaises(quorate.RolloutFailed, client.deploy, broken, wait=PATIENCE)

    def test_a_deployment_fails_for_a_late_crash_a_failing_job_and_a_newer_spec(self) -> None:
        crash = {"name": "py-crash", "command": "sh", "args": ["-c", "sleep 2; exit 3"], "update": {"settle_seconds": 60}}
        self.assertRaisesRegex(quorate.RolloutFailed, "restarted", client.deploy, crash, wait=PATIENCE)
        job = {**crash, "name": "py-late", "kind": "job", "restart": "never"}
        self.assertRaisesRegex(quorate.RolloutFailed, "has failed", client.deploy, job, wait=PATIENCE)
        unready = {"name": "py-unready", "command": "sleep", "args": ["1000"], "health": {"kind": "ready"}}
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(client.deploy, unready, wait=PATIENCE)
            until("it is checked", lambda: any(a["name"] == "py-unready" and "check" in a["reason"] for a in client.agents()))
            client.deploy({**unready, "health": None})
            self.assertRaisesRegex(quorate.RolloutFailed, "updated again", waiting.result)
        for name in ("py-crash", "py-late", "py-unready"):
            client.remove(name)

    def deploy_with_interference(self, name: str, before: str, interfere: Any, wait: float = PATIENCE) -> Any:
        """Deploys a job, and calls `interfere` with its spec just before the first real call with the method `before`."""
        spec, pending = {"name": name, "kind": "job", "command": "true"}, [interfere]

        class Interfered(Client):
            def api(self, method: str, path: str, /, body: object = None, **query: object) -> Any:
                if method == before and not query and pending:
                    pending.pop()(spec)
                return super().api(method, path, body, **query)

        with Interfered(directory=cluster.directory) as other:
            return other.deploy(spec, wait=wait)

    def test_a_deployment_fails_if_its_spec_is_replaced_before_the_first_read(self) -> None:
        def replace(spec: Any) -> None:
            until("the job has ended", lambda: client.agent(spec["name"])["state"] == "stopped")
            client.deploy({**spec, "args": ["other"]})

        with self.assertRaisesRegex(quorate.RolloutFailed, "updated again"):
            self.deploy_with_interference("py-overtaken", "GET", replace)

    def test_a_deployment_fails_if_its_agent_is_removed(self) -> None:
        def remove(spec: Any) -> None:
            client.remove(spec["name"])
            until("it is gone", lambda: all(agent["name"] != spec["name"] for agent in client.agents()))

        self.assertRaisesRegex(quorate.RolloutFailed, "removed", self.deploy_with_interference, "py-gone", "GET", remove)

    def test_a_deployment_replaces_an_agent_that_is_created_at_the_same_time(self) -> None:
        def create(spec: Any) -> None:
            client.deploy({**spec, "args": ["other"]}, wait=PATIENCE)

        agent = self.deploy_with_interference("py-race", "POST", create, 0)
        self.assertEqual(agent["spec"]["args"], [])

    def test_an_accepted_deployment_is_never_reported_as_unavailable(self) -> None:
        def outage(_: object) -> None:
            raise quorate.Unavailable("no_quorum", "there is no leader")

        self.assertRaises(quorate.OutcomeUnknown, self.deploy_with_interference, "py-unread", "GET", outage, 0)
        self.assertEqual(self.deploy_with_interference("py-patient", "GET", outage)["state"], "stopped")

    def test_a_batch_stays_in_doubt_when_its_retry_finds_no_manager(self) -> None:
        unknown = {"accepted": [], "refusal": {"code": "outcome_unknown", "detail": "no answer"}}
        with patch.object(client, "_post", side_effect=[unknown, quorate.Unavailable("no_quorum", "there is no leader")]):
            self.assertRaises(quorate.OutcomeUnknown, client.batch, [Outgoing("py-echo")])

    def test_a_redirect_is_not_a_success(self) -> None:
        class Balancer(BaseHTTPRequestHandler):
            def do_DELETE(self) -> None:
                self.send_response_only(308)
                self.end_headers()

        with HTTPServer(("127.0.0.1", 0), Balancer) as server:
            threading.Thread(target=server.handle_request, daemon=True).start()
            with Client(f"http://127.0.0.1:{server.server_port}", token="qat_any") as other:
                self.assertRaisesRegex(quorate.QuorateError, "308", other.remove, "py-echo")

    def test_what_is_too_large_is_refused_at_once(self) -> None:
        self.assertRaises(quorate.TooLarge, client.send, "py-echo", bytes((8 << 20) + 1))
        self.assertRaises(quorate.TooLarge, client.put_config, "py-large", bytes(20 << 20))

    def test_a_batch_of_any_size_says_how_far_it_came(self) -> None:
        inbox = client.inbox("py-small", mailbox={"max_messages": 1100})
        messages = [Outgoing("inbox:py-small", number) for number in range(1200)]
        with self.assertRaises(quorate.MailboxFull) as refused:
            client.batch(messages)
        self.assertEqual(len(refused.exception.accepted), 1100)
        inbox.ack(*inbox.receive(max=100))
        self.assertEqual([one.repeated for one in client.batch(messages)], [True] * 1100 + [False] * 100)
        self.assertEqual(client.mailboxes("py-small")[0]["waiting"], 1100)
        self.assertGreaterEqual(client.stats()["waiting"], 1100)
        inbox.delete()
        # One log entry turns at most 1,024 messages into dead letters, and the leader proposes the rest afterwards.
        until("all messages are dead letters", lambda: len(client.dead_letters("py-small")) == 1100)
        self.assertEqual(client.purge_dead_letters(all=True, name="py-small"), 1100)

    def test_a_mailbox_is_purged(self) -> None:
        inbox = client.inbox("py-purged")
        client.batch(Outgoing("inbox:py-purged", number) for number in range(3))
        self.assertEqual(client.purge_mailbox("inbox:py-purged"), 3)
        self.assertEqual(inbox.receive(), [])
        self.assertRaises(quorate.NotFound, client.purge_mailbox, "inbox:py-absent")

    def test_an_emergency_stop_pauses_and_resumes_an_agent(self) -> None:
        client.deploy({"name": "py-halted", "command": "sleep", "args": ["1000"], "labels": {"drill": "py"}})
        self.addCleanup(client.remove, "py-halted")
        self.assertEqual(client.emergency_stop("", selector="drill=py", dry_run=True)["names"], ["py-halted"])
        self.assertEqual(client.emergency_stops(), [])
        stop = client.emergency_stop("a drill", selector="drill=py")["id"]
        self.assertEqual(client.agent("py-halted")["desired"], "paused")
        self.assertEqual([(one["id"], one["reason"]) for one in client.emergency_stops()], [(stop, "a drill")])
        self.assertEqual(client.resume_emergency_stop(stop), 1)
        self.assertEqual(client.agent("py-halted")["desired"], "running")

    def test_an_update_that_fits_nowhere_fails(self) -> None:
        spec = {"name": "py-stuck", "command": "sleep", "args": ["1000"], "update": {"settle_seconds": 0}}
        client.deploy(spec, wait=PATIENCE)
        with self.assertRaisesRegex(quorate.RolloutFailed, "is blocked"):
            client.deploy({**spec, "constraints": "zone=nowhere"}, wait=PATIENCE)

    def test_an_inbox_replies_and_refuses(self) -> None:
        inbox = client.inbox("py-desk")
        client.batch(Outgoing("inbox:py-desk", word) for word in ("bad", "good"))
        for message in inbox:
            if message.payload == "good":
                break
            inbox.nack(message, dead=True)
        (again,) = islice(inbox, 1)
        self.assertEqual((again.payload, again.duplicate), ("good", True))
        inbox.ack(again)
        self.assertEqual(client.resend_dead_letters(client.dead_letters("py-desk")[0]["number"]), 1)
        with ThreadPoolExecutor() as pool:
            asked = pool.submit(ask, "inbox:py-desk", "ping")
            resent, request = islice(inbox, 2)
            inbox.reply(request, "pong")
            self.assertEqual((resent.payload, asked.result()), ("bad", "pong"))


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_it_does_the_same_and_a_cancelled_wait_loses_nothing(self) -> None:
        async with AsyncClient(directory=cluster.directory) as other:
            self.assertEqual((await other.request("py-echo", "hi", timeout=PATIENCE)).payload, "hi")
            inbox = await other.inbox("py-async", subscribe=["py.async"])
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(aiter(inbox)), 0.2)
            until("its thread has ended", lambda: all(one.name != "quorate" for one in threading.enumerate()))
            with await other.watch("py.*") as watch:
                await other.send("topic:py.async", {"n": 1})
                self.assertEqual((await anext(watch)).payload, {"n": 1})
            self.assertEqual((await anext(aiter(inbox))).payload, {"n": 1})


class Checkpoints(unittest.TestCase):
    def test_unsent_replies_are_bounded_and_their_requests_stay_known(self) -> None:
        ledger = Ledger({})
        requests = [Message.of({"number": number, "id": "a", "from": "x/1", "kind": "request"}) for number in range(6)]
        for request in requests:
            ledger.remember(request, {"text": "r" * (3 << 20)})
        self.assertLess(len(ledger.checkpoint()), 10 << 20)
        self.assertTrue(all(map(ledger.knows, requests)))
        self.assertEqual([ledger.owes_reply(request) for request in requests], [False] * 3 + [True] * 3)

    def test_a_small_reply_survives_while_its_request_is_a_dead_letter(self) -> None:
        ledger = Ledger({})
        ledger.restore(b'{"state": {}, "handled": {"1 a": {"text": "small"}, "2 a": {"text": "%b"}}}' % (b"r" * 100_000))
        send = Mock(side_effect=quorate.NotFound("not_found", "no request waits"))
        ledger.resend_replies(send)
        send.assert_called_once_with(2, {"text": "r" * 100_000})
        self.assertEqual(ledger.reply_to(Message.of({"number": 1, "id": "a", "from": "x/1"})), "small")


class Metadata(unittest.TestCase):
    def test_the_version_is_that_of_the_crate(self) -> None:
        # Python 3.10 has no TOML parser. The first version in the file is that of [workspace.package].
        versions = re.findall(r'^version = "(.+)"$', (PACKAGE.parent / "Cargo.toml").read_text(), re.MULTILINE)
        self.assertEqual(quorate.__version__, versions[0])
        self.assertEqual(metadata.version("quorate"), versions[0])

    def test_the_installed_package_includes_the_licence(self) -> None:
        installed = metadata.distribution("quorate").read_text("licenses/LICENSE")
        self.assertEqual(installed, (PACKAGE.parent / "LICENSE").read_text())


class Outages(unittest.TestCase):
    """These come last by their name, and leave the cluster shaken."""

    def test_agents_go_on_while_their_runners_are_replaced(self) -> None:
        before = client.agent("py-echo")
        for runner in ("runner-1", "runner-2"):
            cluster.signal(runner, signal.SIGUSR2)
        self.assertEqual([ask("py-echo", number) for number in range(20)], list(range(20)))
        after = client.agent("py-echo")
        self.assertEqual((after["epoch"], after["restarts"]), (before["epoch"], before["restarts"]))

    def test_readers_and_senders_go_on_when_their_manager_dies(self) -> None:
        with Client(directory=cluster.directory, patience=PATIENCE) as first, first.events(kind="agent") as events:
            inbox, seen = first.inbox("py-steady"), []
            first.batch(Outgoing("inbox:py-steady", number) for number in range(5))
            for message in islice(inbox, 10):
                seen.append(message.payload)
                if message.payload == 2:
                    cluster.signal("manager-1", signal.SIGKILL)
                    first.batch(Outgoing("inbox:py-steady", number) for number in range(5, 10))
                    first.deploy({"name": "py-meanwhile", "kind": "job", "command": "true"})
            self.assertEqual(seen, list(range(10)))
            self.assertTrue(any(event["name"] == "py-meanwhile" for event in events))
