"""`quorate login --sso` with a browser."""

import json
import re
import socket
from urllib.parse import parse_qsl, urlencode, urlsplit

from harness import until
from harness.issuers import CLIENT_ID, Browser

from .sso_case import REDIRECT_PORT, SsoTest


class People(SsoTest):
    def setUp(self) -> None:
        super().setUp()
        for team in ("shop", "blog"):
            self.add_rule(team, f"--client-id {CLIENT_ID} --claim groups={team} --role operator --namespace {team}")

    def test_a_person_works_in_their_namespace_and_is_named_in_the_audit(self) -> None:
        opened = self.config / "opened"
        done = self.login("alice", self.address, BROWSER=f"sh -c 'echo \"$0\" > {opened}'")
        self.assertEqual(done["identity"], {"rules": ["shop"], "subject": "alice", "name": "alice@example.org"})
        self.assertEqual((done["role"], done["namespaces"]), ("operator", ["shop"]))
        until("the browser gets the link", lambda: opened.exists() and "code_challenge_method=S256" in opened.read_text())

        self.quorate("config put shop-greeting --value hello")
        self.assertEqual(self.cluster.cli("config", "ls", "-q").split(), ["shop-greeting"])
        self.assertIn("forbidden", self.quorate("sso ls", 7))
        for operation in ("sso.sign_in", "configs.put"):
            record = self.get(f"audit?operation={operation}")["items"][0]
            self.assertTrue(record["token_name"].startswith("alice-example-org-"), record)
            self.assertEqual(record["role"], "operator")
            self.assertIn("alice@example.org", json.dumps(record))
        by_alice = self.get("audit?identity=alice@example.org")["items"]
        self.assertEqual({record["identity"]["name"] for record in by_alice}, {"alice@example.org"})

    def test_a_member_of_two_teams_gets_both_or_chooses_one(self) -> None:
        self.assertEqual(self.login("bob", self.address)["namespaces"], ["blog", "shop"])
        self.assertEqual(self.login("bob", "--rule blog")["namespaces"], ["blog"])

    def test_a_person_without_a_rule_gets_no_context(self) -> None:
        refusal = self.login("mallory", self.address, code=7)
        self.assertRegex(refusal, r'no rule gives access to `mallory@example.org`.*claims are: .*sub="mallory"')
        self.assertEqual(self.quorate("context ls -q"), "")

        def logs() -> str:
            return self.cluster.dev_log() + "".join(one.read_text() for one in self.cluster.directory.rglob("*.log"))

        until("a manager logs the condition", lambda: "rule shop needs groups to be shop" in logs())

    def test_one_command_revokes_all_tokens_of_a_person(self) -> None:
        for context, user in (("desk", "alice"), ("laptop", "alice"), ("other", "bob")):
            self.login(user, f"{self.address} --name {context}")
        line = f"--dir {self.cluster.directory} token revoke alice@example.org"
        self.assertIn("2 token(s) of alice@example.org were revoked", self.quorate(line))
        holders = [one["identity"]["subject"] for one in self.get("tokens")["items"] if "identity" in one]
        self.assertEqual(holders, ["bob"])
        self.assertIn("has no tokens", self.quorate(line, 3))

    def test_an_ended_sign_in_says_so_and_is_renewed_with_its_port(self) -> None:
        self.login("alice", f"{self.address} --name work --port {REDIRECT_PORT}")
        self.add_rule("shop", f"--client-id {CLIENT_ID} --claim groups=shop --role viewer --namespace shop --replace")
        for manager in (1, 2, 3):
            # A linearizable read makes this manager apply the change.
            self.cluster.cli("--dir", str(self.cluster.directory), "--endpoint", self.cluster.endpoints[manager - 1], "sso", "ls")
        self.assertIn("the sign-in of context `work` was revoked, or its rule has changed", self.quorate("config ls", 7))
        file = self.config / "quorate/sign-ins.toml"
        file.write_text(re.sub(r"expires_at = \d+", "expires_at = 1000", file.read_text()))
        self.assertRegex(self.quorate("config ls", 7), r"context `work` expired at 1970.*\n.*quorate login --sso --context work")

        process, link = self.begin_login("")
        self.assertEqual(dict(parse_qsl(urlsplit(link).query))["redirect_uri"], f"http://127.0.0.1:{REDIRECT_PORT}/callback")
        Browser().open(self.issuer.authorize(link, "alice"))
        self.assertEqual(json.loads(self.finish(process))["role"], "viewer")
        self.assertEqual(self.quorate("context ls -q").split(), ["work"])
        self.quorate("config ls")

    def test_a_sign_in_keeps_the_context_of_a_lasting_token(self) -> None:
        self.quorate(f"login --dir {self.cluster.directory}")
        for _ in range(2):
            self.assertEqual(self.login("alice", "")["name"], "default-sso")
        self.quorate("--context default sso ls")

    def test_the_contexts_file_has_only_the_fields_that_earlier_releases_accept(self) -> None:
        self.login("alice", self.address)
        fields = re.findall(r"(?m)^(?:(\w+) = |\[(.*)\]$)", (self.config / "quorate/contexts.toml").read_text())
        self.assertEqual({"".join(one) for one in fields}, {"current", "contexts.default", "endpoints", "token", "ca", "cluster"})
        self.quorate("config put farewell --value bye")
        self.addCleanup(self.cluster.cli, "config", "rm", "shop-farewell")
        self.assertIn("shop-farewell", self.cluster.cli("config", "ls", "-q").split())

    def test_stray_requests_do_not_end_the_wait(self) -> None:
        process, link = self.begin_login(self.address)
        redirect = self.issuer.authorize(link, "alice")
        with socket.create_connection(("127.0.0.1", urlsplit(redirect).port or 0)):
            self.assertEqual(Browser().open(redirect.replace("state=", "state=x")).status, 400)
            self.assertEqual(Browser().open(redirect.replace("/callback", "/favicon.ico")).status, 400)
            self.assertEqual(Browser().open(redirect).status, 200)
        self.finish(process)

    def test_a_code_of_another_attempt_is_refused(self) -> None:
        for parameter, expected in [("nonce", "the nonce differs"), ("code_challenge", "invalid_grant")]:
            process, link = self.begin_login(self.address)
            endpoint, _, query = link.partition("?")
            changed = urlencode(dict(parse_qsl(query)) | {parameter: "A" * 43})
            Browser().open(self.issuer.authorize(f"{endpoint}?{changed}", "alice"))
            self.assertIn(expected, self.finish(process, 1))

    def test_the_issuers_refusal_is_shown(self) -> None:
        process, link = self.begin_login(self.address)
        query = dict(parse_qsl(urlsplit(link).query))
        Browser().open(f"{query['redirect_uri']}?{urlencode({'state': query['state'], 'error': 'access_denied'})}")
        self.assertIn("it refused the sign-in: access_denied", self.finish(process, 1))

    def test_several_clients_need_a_choice(self) -> None:
        self.add_rule("other", "--client-id other --claim groups=secret-team --role admin")
        self.add_rule("jobs", "--audience ci --claim sub=job --role admin")
        listed = self.call("sso/providers", manager=self.follower())
        self.assertEqual([one["client_id"] for one in listed.json["providers"]], ["other", CLIENT_ID])
        self.assertNotIn("secret-team", listed.text)
        self.assertIn(f"--client-id {CLIENT_ID}", self.quorate(f"login --sso {self.address}", 2))
        self.login("alice", f"{self.address} --client-id {CLIENT_ID}")
        self.login("alice", "")

    def test_an_issuer_that_is_down_affects_only_new_sign_ins(self) -> None:
        self.login("alice", self.address)
        self.issuer.stop()
        self.assertIn(f"cannot sign in at the issuer `{self.issuer.url}`", self.quorate("login --sso", 1))
        self.quorate("config ls")
