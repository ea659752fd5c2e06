"""Every example deploys unchanged into two namespaces of one cluster, with scoped tokens, and works in both."""

import json
import urllib.request
from collections.abc import Callable
from http.cookiejar import CookieJar
from typing import Any

from harness import PATIENCE, ROOT, until

from .api import NamespaceTest
from .team import Team


def call(team: Team, agent: str, path: str = "", body: object = None, **headers: str) -> str:
    """Calls an agent through the gateway, and returns the response's body."""
    url = team.ok("gateway", "url", agent).strip()
    sent = {"Authorization": f"Bearer {team.api.token}", "Content-Type": "application/json"}
    sent |= {name.replace("_", "-"): value for name, value in headers.items()}
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    request = urllib.request.Request(f"{url.rstrip('/')}/{path}" if path else url, data, sent)
    # The gateway is on loopback, so no proxy of the environment applies.
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(CookieJar()))
    with browser.open(request, timeout=PATIENCE) as response:
        return response.read().decode()


class Examples(NamespaceTest):
    runners = 2

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.teams = [Team(cls.admin, name) for name in ("staging", "prod")]

    def in_both(self, example: str, check: Callable[[Team], object]) -> None:
        """Checks each copy while both run."""
        for team in self.teams:
            self.addCleanup(
                lambda team=team: [team.ok("agent", "rm", name, "--yes") for name in team.ok("agent", "ls", "-q").split()]
            )
            team.ok("deploy", ROOT / "examples" / example)
        for team in self.teams:
            check(team)

    def first_on(self, team: Team, topic: str, cause: Callable[[], object] = lambda: None) -> Any:
        """Returns the next message of a topic. The inbox gets only those of its own namespace."""
        inbox = topic.replace(".", "-")
        team.ok("hub", "inbox", "put", inbox, "--subscribe", topic)
        cause()
        receive = f"hub/inboxes/{team.name}-{inbox}/receive"
        [message] = until(f"a message on {topic}", lambda: team.api.call("POST", receive, {"wait_seconds": 5})["messages"])
        self.assertRegex(message["from"], f"^{team.name}-")
        return message["json"]

    def test_every_example_has_a_test(self) -> None:
        examples = [path.name for path in (ROOT / "examples").iterdir() if path.is_dir()]
        self.assertEqual([name for name in examples if not hasattr(self, f"test_{name}")], [])

    def test_a2a(self) -> None:
        message = {"message": {"messageId": "1", "role": "ROLE_USER", "parts": [{"text": "Book a trip"}]}}
        self.in_both(
            "a2a", lambda team: self.assertIn("Where to?", call(team, "travel", "rest/message:send", message, A2A_Version="1.0"))
        )

    def test_assistant(self) -> None:
        def check(team: Team) -> None:
            ask = f"Remind me in 1 second to test {team.name}"
            reminder = self.first_on(team, "chat.reminders", lambda: call(team, "chat", "ada", ask))
            self.assertEqual(reminder, {"user": "ada", "text": f"It is time to test {team.name}."})

        self.in_both("assistant", check)

    def test_desk(self) -> None:
        def check(team: Team) -> None:
            fill = self.first_on(team, "desk.fill")
            self.assertEqual(fill["order"], fill["filled"])

        self.in_both("desk", check)

    def test_fastapi(self) -> None:
        self.in_both("fastapi", lambda team: self.assertIn("Hello, Ada!", call(team, "hello-api", "greet", {"name": "Ada"})))

    def test_guestbook(self) -> None:
        def check(team: Team) -> None:
            call(team, "guestbook", body=team.name.encode())
            self.assertEqual(json.loads(call(team, "guestbook")), [team.name])

        self.in_both("guestbook", check)

    def test_langgraph(self) -> None:
        def check(team: Team) -> None:
            self.assertEqual(team.ok("hub", "request", "assistant", team.name).strip(), f"So far you said: {team.name}")

        self.in_both("langgraph", check)

    def test_mcp(self) -> None:
        client = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
        hello = {"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": client}

        def check(team: Team) -> None:
            for agent in ("tools", "tools-stdio"):
                self.assertIn("serverInfo", call(team, agent, body=hello, Accept="application/json, text/event-stream"))

        self.in_both("mcp", check)

    def test_webhook(self) -> None:
        def check(team: Team) -> None:
            call(team, "pushes", body={"team": team.name}, X_GitHub_Event="push")
            until(
                "the event is printed", lambda: f"push: {{'team': '{team.name}'}}" in team.run("agent", "logs", "pushes").stdout
            )

        self.in_both("webhook", check)

    def test_website(self) -> None:
        def check(team: Team) -> None:
            page = call(team, "website", "login", b"name=Ada", Content_Type="application/x-www-form-urlencoded")
            self.assertIn("Hello, Ada!", page)

        self.in_both("website", check)
