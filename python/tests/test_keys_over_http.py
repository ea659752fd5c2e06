"""Keys over HTTP. `Contract` runs against `quorate.testing` and three real managers, and `Real` adds what needs concurrency."""

import itertools
import logging
import subprocess
import sys
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from cluster import PACKAGE, PATIENCE, Cluster, until
from test_contract import KEYED_PROGRAM, ODD_KEYS
from web_client import WebClient, path_of

from quorate import Client
from quorate.testing import FakeCluster, KeyResponse

SPEC: dict[str, Any] = {"keyed": True, "expose": {"protocol": "keys"}, "mailbox": {"max_attempts": 2}}

numbers = itertools.count()

if TYPE_CHECKING:
    Base = unittest.TestCase
else:
    # The loader must find only the subclasses.
    Base = object


class Contract(Base):
    """The agent `ct` runs keyed_agent.py, whose payloads are lists of steps."""

    client: Client
    web: WebClient | FakeCluster

    def setUp(self) -> None:
        self.key = f"ct@{next(numbers)}"

    def start(self, name: str, **spec: Any) -> None:
        raise NotImplementedError

    def post_without_stream(self, to: str, payload: object) -> KeyResponse:
        return self.web.post(to, payload)

    def total(self) -> Any:
        """Waits for the key's earlier messages."""
        return self.web.post(self.key, [["add", 0]]).payload

    def test_chunks_arrive_in_order_before_the_reply(self) -> None:
        chunks = ["grüße\n\n", {"a": [1]}, None, "x" * 61_000, *range(100)]
        done = self.web.post(self.key, [*(["emit", one] for one in chunks), ["add", 2]])
        self.assertEqual((done.status, done.payload, done.output), (200, 2, {1: chunks}))
        self.assertEqual(self.web.post(self.key).status, 204)

    def test_output_without_an_http_caller_is_dropped(self) -> None:
        self.assertEqual(self.client.request(self.key, [["emit", "a"], ["add", 1]], timeout=PATIENCE).payload, 1)

    def test_an_id_has_one_effect_for_each_key(self) -> None:
        self.assertEqual([self.web.post(self.key, [["add", 1]], id="same").payload for _ in range(2)], [1, 1])
        self.assertEqual(self.web.post(f"{self.key}-other", [["add", 5]], id="same").payload, 5)
        self.assertEqual([self.web.cancel(self.key, id) for id in ("same", "unknown")], [409, 404])

    def test_each_run_of_a_handler_is_another_attempt_for_the_caller(self) -> None:
        for step, total in ((["fail", "error", 2], 1), (["interfere", 1], 101)):
            done = self.web.post(self.key, [["emit", "a"], step, ["add", 1]])
            self.assertEqual((done.payload, done.output), (total, {1: ["a"], 2: ["a"]}))

    def test_a_failure_hides_its_reason_and_leaves_a_dead_letter(self) -> None:
        done = self.web.post(self.key, [["add", 1], ["fail", "error", 3]])
        self.assertEqual((done.status, done.payload["code"]), (502, "request_failed"))
        self.assertNotIn("not yet", str(done.payload))
        self.assertEqual((self.total(), self.client.read_state(self.key)["dead_letters"]), (0, 1))

    def test_a_chunk_that_is_too_large_is_a_failure_and_no_rejection(self) -> None:
        done = self.web.post(self.key, [["emit", "x" * 62_000]])
        self.assertEqual((done.status, self.client.read_state(self.key)["dead_letters"]), (502, 1))

    def test_a_rejection_has_its_reason_and_leaves_no_dead_letter(self) -> None:
        for _ in range(2):
            done = self.web.post(self.key, [["add", 1], ["fail", "reject", 2]], id="no")
            self.assertEqual((done.status, done.payload["code"], done.payload["detail"]), (422, "request_rejected", "never"))
        self.assertEqual((self.total(), self.client.read_state(self.key)["dead_letters"]), (0, 0))

    def test_a_cancelled_request_commits_nothing(self) -> None:
        steps = [["add", 1], ["send", self.key, [["add", 10]]], ["timer", "t", {"after": 3600}], ["until_cancelled"]]
        done = self.web.post(self.key, steps, cancel_after=2)
        self.assertEqual((done.status, done.payload["code"]), (409, "request_cancelled"))
        self.assertEqual((self.web.cancel(self.key, done.id), self.web.post(self.key, steps, id=done.id).status), (204, 409))
        self.assertEqual(self.total(), 0)
        self.assertEqual([self.client.read_state(self.key)[field] for field in ("timers", "dead_letters")], [[], 0])

    def test_a_request_outlives_its_timeout_and_is_cancelled_while_it_waits_for_a_retry(self) -> None:
        retry = {"first_delay_seconds": 3600, "max_delay_seconds": 3600}
        self.start("ct-hasty", expose={"protocol": "keys", "timeout_seconds": 1}, retry=retry)
        late = self.post_without_stream("ct-hasty@a", [["add", 1], ["fail", "error", 2]])
        self.assertEqual((late.status, late.payload["code"]), (504, "no_reply"))
        self.assertEqual(self.web.cancel("ct-hasty@a", late.id), 204)
        self.assertEqual(self.client.request("ct-hasty@a", [["add", 0]], timeout=PATIENCE).payload, 0)

    def test_a_read_gets_the_state_of_any_key(self) -> None:
        for amount, key in enumerate([*(key for key in ODD_KEYS if ".." not in key), "/leading"]):
            self.web.post(f"ct@{key}", [["add", amount]])
            self.assertEqual(self.web.get(f"ct@{key}").json(), {"key": key, "total": amount})

    def test_a_read_changes_nothing(self) -> None:
        steps = ['["add", 1]', '["delete"]', '["emit", 1]', '["send", "ct"]', '["refuse"]', '["grow", 1]']
        self.assertEqual([self.web.get(self.key, query={"step": one}).status for one in steps], [200, 502, 502, 502, 422, 204])
        self.assertNotIn(self.key, [f"ct@{one['key']}" for one in self.client.keys("ct")])

    def test_the_page_is_at_the_root(self) -> None:
        page = self.web.get("ct")
        self.assertEqual((page.status, page.headers["Content-Type"], page.text), (200, "text/html; charset=utf-8", "<p>Grüße"))


class Fake(Contract, unittest.TestCase):
    client: FakeCluster

    def setUp(self) -> None:
        super().setUp()
        stack = ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(patch.object(logging.getLogger("quorate"), "disabled", True))
        self.web = self.client = stack.enter_context(FakeCluster())
        self.start("ct")

    def start(self, name: str, **spec: Any) -> None:
        self.client.start(name, KEYED_PROGRAM, **SPEC | spec)


def spec_of(name: str, **env: str) -> dict[str, Any]:
    env["PYTHONPATH"] = str(PACKAGE / "src")
    program = {"command": sys.executable, "args": ["-B", str(KEYED_PROGRAM)], "env": env}
    return {"name": name, "allow": {"read": ["ct.>"]}, **program, **SPEC}


class Real(Contract, unittest.TestCase):
    """`ct` handles one key at a time, so a handler that keeps its place blocks the next request."""

    cluster: Cluster
    managers: list[WebClient]
    web: WebClient

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster("--no-adopt")
        cls.addClassCleanup(cls.cluster.close)
        cls.client, token = cls.cluster.client, cls.token("everyone", "*")
        cls.client.deploy(spec_of("ct", KEYED_ASYNC="1", KEYED_CONCURRENCY="1"), wait=PATIENCE)
        listeners: Any = until(
            "all have a gateway", lambda: len(found := cls.client.api("GET", "gateway")["listeners"]) == 3 and found
        )
        cls.managers = [WebClient(listener["url"], token) for listener in listeners]
        cls.web = cls.managers[0]

    @classmethod
    def token(cls, name: str, agents: str) -> str:
        line = [str(cls.cluster.program), "--dir", str(cls.cluster.directory), "token", "create", name, "--agent", agents]
        return subprocess.run(line, env=cls.cluster.env, capture_output=True, text=True, check=True).stdout.strip()

    def setUp(self) -> None:
        super().setUp()
        self.gate = Path(tempfile.mkdtemp(dir=self.cluster.home), "gate")
        self.addCleanup(self.gate.touch)
        self.gated = [["add", 1], ["emit", "before"], ["wait", str(self.gate)], ["emit", "after"], ["add", 0]]

    def start(self, name: str, **spec: Any) -> None:
        self.client.deploy(spec_of(name) | spec, wait=PATIENCE)
        self.addCleanup(self.client.remove, name)

    def post_without_stream(self, to: str, payload: object) -> KeyResponse:
        response = self.web.call("POST", path_of(to), payload)
        return KeyResponse(response.headers["Quorate-Request"], response.status, response.json(), {})

    def runs(self) -> int:
        """The number of handlers that have reached the gate."""
        return len(list(self.gate.parent.glob("gate.*")))

    def test_every_manager_streams_and_reads_while_the_handler_runs(self) -> None:
        for total, web in enumerate(self.managers):
            self.gate.unlink(missing_ok=True)
            with web.stream(self.key, self.gated, f"id-{total}") as events:
                self.assertEqual(next(events), ("output", {"attempt": 1, "index": 0, "chunk": "before"}))
                self.assertEqual(web.get(self.key).json()["total"], total)
                self.gate.touch()
                rest = [("output", {"attempt": 1, "index": 1, "chunk": "after"}), ("reply", {"json": total + 1})]
                self.assertEqual(list(events), rest)

    def test_a_caller_that_disconnects_joins_its_request_at_another_manager(self) -> None:
        first, second, third = self.managers
        with first.stream(self.key, self.gated, "again") as events:
            next(events)
        with second.stream(self.key, self.gated, "again") as events:
            self.gate.touch()
            self.assertEqual(
                list(events)[-2:], [("output", {"attempt": 1, "index": 1, "chunk": "after"}), ("reply", {"json": 1})]
            )
        self.assertEqual((third.post(self.key, self.gated, id="again").payload, self.runs()), (1, 1))

    def test_a_call_without_a_stream_gets_the_reply_and_an_id(self) -> None:
        path, steps = path_of(self.key), [["emit", "a"], ["add", 1]]
        first = self.web.call("POST", path, steps)
        again = self.web.call("POST", path, steps, {"Idempotency-Key": first.headers["Quorate-Request"]})
        self.assertEqual((first.headers.get_content_type(), first.json(), again.json()), ("application/json", 1, 1))
        reused = self.web.call("POST", path, [["add", 2]], {"Idempotency-Key": first.headers["Quorate-Request"]})
        self.assertEqual((reused.status, reused.json()["code"]), (422, "idempotency_key_reused"))
        self.assertEqual([self.web.call("POST", path, one).status for one in ([], [["refuse"]])], [204, 422])
        self.assertEqual([self.web.call(method, path).status for method in ("HEAD", "GET", "PUT")], [200, 200, 405])

    def test_an_id_belongs_to_its_caller(self) -> None:
        other = WebClient(self.web.url, self.token("other", "ct"))
        with self.web.stream(self.key, self.gated, "mine") as events:
            self.assertEqual(other.cancel(self.key, "mine"), 404)
            self.gate.touch()
            self.assertEqual(list(events)[-1], ("reply", {"json": 1}))
        self.assertEqual(other.post(self.key, [["add", 10]], id="mine").payload, 11)

    def test_a_silent_coroutine_and_a_queued_request_are_cancelled_at_another_manager(self) -> None:
        with self.web.stream(self.key, [["add", 1]], "running", {"sleep": str(self.gate)}) as running:
            until("the handler waits", self.runs)
            with self.web.stream(self.key, self.gated, "queued") as queued:
                self.assertEqual([self.managers[1].cancel(self.key, id) for id in ("queued", "running")], [204, 204])
                self.assertEqual([data["code"] for _, data in (*queued, *running)], ["request_cancelled"] * 2)
        self.assertEqual((self.total(), self.runs()), (0, 1))

    def test_a_client_that_does_not_read_delays_no_handler(self) -> None:
        with self.web.stream(self.key, [["flood", 300], ["add", 1]], "slow") as events:
            self.assertEqual(self.total(), 1)
            *output, last = events
        indexes = [data["index"] for _, data in output]
        self.assertEqual((last, indexes), (("reply", {"json": 1}), sorted(set(indexes))))

    def test_a_token_reaches_only_its_keys(self) -> None:
        web = WebClient(self.web.url, self.token("europe", "ct@eu/*"))
        self.assertEqual(web.call("POST", "/ct/eu/a", [["add", 1]]).json(), 1)
        self.assertEqual(web.get("ct@eu/a").json(), {"key": "eu/a", "total": 1})
        for method, key in itertools.product(("POST", "GET", "HEAD", "DELETE"), ("us/a", "eu", "europe", "eu%252Fa")):
            self.assertEqual(web.call(method, f"/ct/{key}?request=x").status, 403, (method, key))
        self.assertEqual(WebClient(self.web.url, "wrong").get("ct@eu/a").status, 401)

    def test_input_beyond_the_limits_is_refused(self) -> None:
        path = path_of(self.key)
        self.assertEqual(self.web.call("POST", path, headers={"Content-Length": str(9 << 20)}).status, 413)
        self.assertEqual(self.web.call("POST", path, headers={"Idempotency-Key": "i" * 129}).status, 400)
        self.assertEqual(self.web.call("DELETE", path).status, 400)
        for method, key in itertools.product(("POST", "GET"), ("k" * 257, "%ff", "eu%2F..%2Fa")):
            self.assertEqual(self.web.call(method, f"/ct/{key}").status, 400, (method, key))

    def test_a_read_wakes_a_sleeping_agent(self) -> None:
        self.start("ct-sleepy", sleep_after_seconds=1)
        until("it sleeps", lambda: self.client.agent("ct-sleepy").get("sleeping"))
        self.assertEqual(self.web.get("ct-sleepy@a").json(), {"key": "a", "total": 0})

    def test_an_update_waits_for_an_answer_while_other_keys_are_served(self) -> None:
        name, spec = "ct-updated", {"replicas": 2, "stop_grace_seconds": 1, "drain_seconds": 600}
        self.start(name, **spec)
        with self.web.stream(f"{name}@slow", [["announce"], *self.gated], "slow") as events:
            replica = next(events)[1]["chunk"]
            self.client.deploy(spec_of(name, VERSION="2") | spec)
            until("its replica drains", lambda: self.is_draining(name, replica))
            # The timer outlasts the stop grace.
            self.web.post(f"{name}@clock", [["timer", "t", {"after": 2}, [["add", 1]]]])
            until("the timer has fired", lambda: self.web.get(f"{name}@clock").json()["total"])
            for number, web in enumerate(self.managers):
                self.assertEqual(web.post(f"{name}@{number}", [["announce"]]).chunks, [3 - replica])
            self.gate.touch()
            self.assertEqual([data.get("chunk", data) for _, data in events], ["before", "after", {"json": 1}])
        self.client.deploy(spec_of(name, VERSION="2") | spec, wait=PATIENCE)
        self.assertEqual(self.runs(), 1)

    def is_draining(self, name: str, replica: int) -> bool:
        return bool(self.client.agent(name)["replicas"][replica - 1]["state"] == "stopping")
