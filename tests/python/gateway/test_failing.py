"""A failing replica is tried last by the gateway, by the API's proxy and by calls between agents."""

import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.error import HTTPError

from harness import until

from .gateway_case import HERE, MANAGERS, GatewayTest

# Calls an agent, and returns the status and the replica, such as `200 1`.
Route = Callable[[str], str]


class FailingReplicas(GatewayTest):
    def setUp(self) -> None:
        directory = TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.faults = Path(directory.name)
        self.routes: dict[str, Route] = {"gateway": self.by_gateway, "proxy": self.by_proxy, "agent": self.by_agent}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.deploy_flaky("caller", allow={"call": ["web-*"]})

    @classmethod
    def deploy_flaky(cls, name: str, **spec: Any) -> None:
        cls.deploy_echo(name, command=sys.executable, args=[str(HERE / "agents/flaky.py")], **spec)

    def deploy(self, name: str, **spec: Any) -> None:
        self.deploy_flaky(name, replicas=2, env={"FAULTS": str(self.faults)}, **spec)

    def by_gateway(self, name: str) -> str:
        reply = self.call(f"/{name}/")
        return f"{reply.status} {reply.body.decode()}"

    def by_proxy(self, name: str) -> str:
        try:
            return "200 " + self.cluster.fetch(f"/api/v1/agents/{name}/proxy/", self.cluster.token("admin"))
        except HTTPError as error:
            return f"{error.code} {error.read().decode()}"

    def by_agent(self, name: str) -> str:
        return self.call(f"/caller/relay/{name}").body.decode()

    def await_failed_check(self, name: str) -> None:
        """Waits until every manager knows of it."""
        token = self.cluster.token("admin")
        until(
            "the check has failed",
            lambda: all("health check failed" in self.cluster.fetch(f"/api/v1/agents/{name}", token, one) for one in MANAGERS),
        )

    def await_answer(self, route: Route, name: str, answer: str) -> None:
        until(f"{name} answers {answer}", lambda: route(name) == answer)

    def test_a_replica_that_fails_its_check_gets_no_calls_until_it_passes(self) -> None:
        self.deploy("web-checked", health={"kind": "http", "path": "/health", "interval_seconds": 1, "failures": 100})
        (self.faults / "check-2").touch()
        self.await_failed_check("web-checked")
        for way, route in self.routes.items():
            self.assertEqual({route("web-checked") for _ in range(20)}, {"200 1"}, way)
        (self.faults / "check-2").unlink()
        for route in self.routes.values():
            self.await_answer(route, "web-checked", "200 2")

    def test_a_replica_that_fails_its_calls_gets_few_until_it_recovers(self) -> None:
        for way, route in self.routes.items():
            with self.subTest(way):
                name = f"web-{way}"
                self.deploy(name)
                (self.faults / "calls-2").touch()
                answers = Counter(route(name) for _ in range(150))
                self.assertEqual(answers.keys(), {"200 1", "503 2"})
                self.assertLess(answers["503 2"], 30)
                (self.faults / "calls-2").unlink()
                self.await_answer(route, name, "200 2")

    def test_calls_still_arrive_when_all_replicas_fail(self) -> None:
        self.deploy("web-broken")
        (self.faults / "calls-1").touch()
        (self.faults / "calls-2").touch()
        for way, route in self.routes.items():
            self.assertLessEqual({route("web-broken") for _ in range(20)}, {"503 1", "503 2"}, way)
