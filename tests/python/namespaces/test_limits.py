"""Quotas, and the limits on what a scoped token may deploy and read. Each test has namespaces of its own."""

import subprocess
from typing import Any

from harness import until

from .api import UNPLACED, Api, NamespaceTest, Response, archive, digest
from .population import RUNNING, script


class Limits(NamespaceTest):
    def team(self, name: str, **quota: int) -> Api:
        """Creates a namespace, and returns an operator of it."""
        self.admin.call("PUT", f"namespaces/{name}", {"quota": quota})
        return self.admin.create_token(name, "operator", name)

    def holdings(self, name: str) -> list[Any]:
        agents = [(one["id"], one["generation"], one["spec"]) for one in self.admin.items("agents") if name in one["name"]]
        mailboxes = [(one["address"], one["bytes"]) for one in self.admin.items("hub/mailboxes") if name in one["address"]]
        return [agents, mailboxes, self.admin.get(f"namespaces/{name}")["usage"]]

    def assert_over_quota(self, api: Api, name: str, field: str, limit: str, request: tuple[str, str, object]) -> None:
        before = self.holdings(name)
        code = "mailbox_full" if field == "mailbox_bytes" else "quota_exceeded"
        self.assert_problem(api.send(*request), 409, code, f"`{name}`", f"`{field}`", f"is {limit}")
        self.assertEqual(self.holdings(name), before)

    def test_each_quota_of_agents_names_its_limit_and_changes_nothing(self) -> None:
        spec = UNPLACED | {"resources": {"cpu_millis": 100, "memory_bytes": 1 << 26}}
        for field, limit in {"agents": 1, "replicas": 1, "cpu_millis": 150, "memory_bytes": 3 << 25}.items():
            with self.subTest(field):
                name = f"few_{field}"
                team = self.team(name, **{field: limit})
                team.call("POST", "agents", spec | {"name": f"{name}-first"})
                second = ("POST", "agents", spec | {"name": f"{name}-second"})
                growth = [
                    ("POST", f"agents/{name}-first/scale", {"replicas": 2}),
                    ("PUT", f"agents/{name}-first", spec | {"name": f"{name}-first", "replicas": 2}),
                ]
                shown = "96.0 MiB" if field == "memory_bytes" else str(limit)
                for request in [second] if field == "agents" else [second, *growth]:
                    self.assert_over_quota(team, name, field, shown, request)
                self.assert_over_quota(self.admin, name, field, shown, second)
                self.admin.call("PUT", f"namespaces/{name}", {"quota": {field: 2 * limit}})
                team.call(*second)

    def test_the_quota_of_blobs_names_its_limit_and_changes_nothing(self) -> None:
        first, second = archive("blobs-first"), archive("blobs-second")
        limit = len(first) + 100
        team = self.team("blobs", blob_bytes=limit)
        self.assertEqual(team.upload(first).status, 200)
        self.assert_over_quota(team, "blobs", "blob_bytes", "10.1 KiB", ("POST", f"bundles/{digest(second)}", second))
        self.assertEqual(self.admin.send("GET", f"bundles/{digest(second)}").status, 404)

        team.call("POST", "agents", UNPLACED | {"name": "blobs-saver"})
        team.call("POST", "agents/blobs-saver/pause")
        path = f"agents/blobs-saver/checkpoints?replica=1&size={len(second)}&sha256={digest(second)}"
        self.assert_over_quota(team, "blobs", "blob_bytes", "10.1 KiB", ("POST", path, second))
        self.assertEqual(team.items("agents/blobs-saver/checkpoints"), [])

    def test_the_quota_of_mailboxes_names_its_limit_and_changes_nothing(self) -> None:
        team = self.team("mail", mailbox_bytes=6000)
        team.call("PUT", "hub/inboxes/mail-inbox", {})
        message = ("POST", "hub/send", {"to": "inbox:mail-inbox", "text": "x" * 4000})
        team.call(*message)
        self.assert_over_quota(team, "mail", "mailbox_bytes", "5.9 KiB", message)
        team.call("POST", "hub/mailboxes/purge", {"address": "inbox:mail-inbox"})
        team.call(*message)

    def problems(self, api: Api) -> list[tuple[str, str | None, str]]:
        return [(one["problem"], one["name"], one["reason"]) for one in api.get("cluster/summary")["attention"]["items"]]

    def test_a_team_is_told_of_the_emergency_stops_that_cover_its_agents(self) -> None:
        halted, spared = self.team("halted"), self.team("spared")
        halted.call("POST", "agents", UNPLACED | {"name": "halted-web", "labels": {"risk": "high"}})
        self.admin.call("POST", "agents", UNPLACED | {"name": "elsewhere", "labels": {"risk": "high"}})
        stop = self.admin.call("POST", "emergency-stops", {"selector": "risk=high", "reason": "a drill"})["id"]
        self.assertEqual(self.problems(halted), [("emergency_stop", stop, "it covers 1 agent: a drill")])
        self.assertEqual(self.problems(spared), [])
        reason = halted.get("agents/halted-web")["reason"]
        self.assertIn(f"paused by emergency stop {stop}: a drill", reason)
        self.assertIn("with a token of the whole cluster", reason)
        self.admin.call("POST", f"emergency-stops/{stop}/resume")
        self.assertNotIn("emergency_stop", [problem for problem, _, _ in self.problems(halted)])

    def test_a_team_is_told_of_the_dead_letters_of_its_deleted_agent(self) -> None:
        team = self.team("gone")
        team.call("POST", "agents", UNPLACED | {"name": "gone-web"})
        team.call("POST", "hub/send", {"to": "gone-web", "text": "hello"})
        team.call("DELETE", "agents/gone-web")
        until("the agent is deleted", lambda: team.send("GET", "agents/gone-web").status == 404)
        reason = "1 dead letter to resend or purge, from the mailbox of a deleted agent or inbox"
        self.assertEqual(self.problems(team), [("dead_letters", None, reason)])

    def test_the_summary_counts_only_the_resources_of_the_namespace(self) -> None:
        teams = {cpu: self.team(f"uses_{cpu}") for cpu in (10, 20)}
        for cpu, team in teams.items():
            spec = {"name": f"uses_{cpu}", "command": "/bin/sleep", "args": ["600"], "resources": {"cpu_millis": cpu}}
            team.call("POST", "agents", RUNNING | spec)
            team.wait_for(f"uses_{cpu}", "running")
        for cpu, team in teams.items():
            self.assertEqual(team.get("cluster/summary")["allocated"]["cpu_millis"], cpu)

    def test_a_viewer_with_logs_reads_only_the_logs_of_its_namespace(self) -> None:
        for name in ("near", "far"):
            self.team(name).call("POST", "agents", script(name) | {"name": f"{name}-printer", "keyed": True})
            self.admin.wait_for(f"{name}-printer", "running")
            until(
                "it has printed", lambda name=name: f"{name}-output" in self.admin.send("GET", f"agents/{name}-printer/logs").text
            )
        reader = self.admin.create_token("reader", "viewer", "near", logs=True)
        self.assertIn("near-output", reader.send("GET", "agents/near-printer/logs").text)
        for agent in ("far-printer", self.admin.get("agents/far-printer")["id"]):
            self.assert_problem(reader.send("GET", f"agents/{agent}/logs"), 404, "not_found")
        for method, path in (("GET", "exec"), ("GET", "keys"), ("POST", "stop")):
            self.assert_problem(reader.send(method, f"agents/near-printer/{path}"), 403, "forbidden")
        viewer = self.admin.create_token("viewer", "viewer", "near")
        self.assert_problem(viewer.send("GET", "agents/near-printer/logs"), 403, "forbidden")

    def test_a_rollback_to_a_spec_with_a_foreign_secret_is_refused(self) -> None:
        team, spec = self.team("back"), UNPLACED | {"name": "back-web"}
        self.admin.call("PUT", "secrets/vault-key", b"hidden")
        self.admin.call("POST", "agents", spec | {"secrets": [{"name": "vault-key"}]})
        team.call("PUT", "agents/back-web", spec)
        for query in ("", "?dry_run=true"):
            refusal = team.send("POST", f"agents/back-web/rollback{query}", {"generation": 1})
            self.assert_problem(refusal, 403, "forbidden", "`secrets`")
        self.assertEqual(team.get("agents/back-web")["generation"], 2)
        self.admin.call("POST", "agents/back-web/rollback", {"generation": 1})

    def test_agent_run_gets_only_the_secrets_of_its_namespace(self) -> None:
        team = self.team("ci")
        self.team("bank").call("PUT", "secrets/bank-key", b"bank-password")
        team.call("PUT", "secrets/ci-key", b"ci-password")

        def run(name: str, secret: str) -> subprocess.CompletedProcess[str]:
            line = ["agent", "run", "--name", name, "--secret", f"{secret}=KEY", "--", "/bin/sh", "-c", 'echo "$KEY"']
            return self.cluster.run(*line, token=team.token)

        refused = run("ci-foreign", "bank-key")
        self.assertNotEqual(refused.returncode, 0)
        self.assertIn("outside namespace `ci`", refused.stderr)
        self.assertNotIn("bank-password", refused.stdout + refused.stderr)
        self.assertEqual(self.admin.send("GET", "agents/ci-foreign").status, 404)
        allowed = run("ci-own", "ci-key")
        self.assertIn("ci-password", allowed.stdout, allowed.stderr)

    def test_a_bundle_needs_its_content_and_not_only_its_digest(self) -> None:
        owner, other, content = self.team("author"), self.team("copier"), archive("the same code")
        path, spec = f"bundles/{digest(content)}", UNPLACED | {"bundles": {"code": digest(content)}}
        self.assertEqual(owner.upload(content).status, 200)
        owner.call("POST", "agents", spec | {"name": "author-web"})

        self.assertEqual(other.call("POST", f"{path}?size={len(content)}", b"")["received"], 0)
        self.assertEqual(other.send("POST", path, archive("other code")).status // 100, 4)
        self.assert_problem(other.send("GET", f"{path}/content"), 404, "not_found")
        self.assertEqual(other.send("POST", "agents", spec | {"name": "copier-web"}).status // 100, 4)

        self.assertEqual(other.upload(content).status, 200)
        other.call("POST", "agents", spec | {"name": "copier-web"})
        for team in (owner, other):
            self.assertIn("the same code", team.send("GET", f"{path}/content").text)

    def test_wrong_content_does_not_reveal_a_foreign_bundle(self) -> None:
        owner, other = self.team("keeper"), self.team("guesser")
        content, wrong = archive("private code"), archive("a guess")
        path = f"bundles/{digest(content)}"

        def send(api: Api, data: bytes, start: int, end: int | None = None) -> Response:
            return api.send("POST", f"{path}?size={len(data)}&offset={start}", data[start:end])

        def used(name: str) -> int:
            return self.admin.get(f"namespaces/{name}")["usage"]["blob_bytes"]

        def guesses() -> list[Any]:
            seen = []
            for data, cut in ((wrong, 5000), (wrong, 1), (wrong[:9000], 5000), (content[:-1] + b"x", 5000)):
                for part in ((0, cut), (cut, None), (0, None)):
                    for response in (send(other, data, *part), other.send("GET", path)):
                        seen.append((response.status, response.json().get("detail", response.text), used("guesser")))
            return seen

        absent = guesses()
        self.assertEqual(send(owner, content, 0, 5000).status, 202)
        self.assertEqual(guesses(), absent)
        # The guesses have not disturbed the owner's upload.
        self.assertEqual(send(owner, content, 5000).status, 200)
        self.assertEqual(guesses(), absent)

        self.assertEqual([send(other, content, *part).status for part in ((0, 1), (1, 700), (700, None))], [202, 202, 200])
        for name, team in (("keeper", owner), ("guesser", other)):
            self.assertEqual(team.send("GET", f"{path}/content").text, content.decode())
            team.call("POST", "agents", UNPLACED | {"name": f"{name}-web", "bundles": {"code": digest(content)}})
            self.assertEqual(used(name), len(content))

    def test_an_abandoned_part_does_not_count_after_the_complete_upload(self) -> None:
        content = archive("sent twice")
        team = self.team("repeater", blob_bytes=len(content) + 100)
        self.assertEqual(team.send("POST", f"bundles/{digest(content)}?size={len(content) - 1}", content[:100]).status, 202)
        self.assertEqual(team.upload(content).status, 200)
        self.assertEqual(self.admin.get("namespaces/repeater")["usage"]["blob_bytes"], len(content))
