"""Sign-ins with a JWT that the client already has, bad JWTs, and the issuer's keys."""

import json
import ssl
import time
from contextlib import closing, suppress
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from harness import until
from harness.issuers import encode_part

from .sso_case import SsoTest

RULE = "--audience ci --claim sub=job --claim sub=alice --role operator"


class Jobs(SsoTest):
    def setUp(self) -> None:
        super().setUp()
        self.add_rule("ci", RULE)

    def token_ids(self) -> set[str]:
        return {token["id"] for token in self.get("tokens")["items"]}

    def test_a_job_signs_in_with_a_file_or_standard_input(self) -> None:
        jwt = self.issuer.access_token("alice")
        (self.config / "jwt").write_text(jwt + "\n")
        self.assertIn("as alice (operator)", self.quorate(f"login --jwt-file {self.config}/jwt {self.address}"))
        self.assertIn("as alice (operator)", self.quorate("login --jwt-file -", stdin=jwt))
        self.quorate("config put from-ci --value 1")

    def test_a_job_in_github_actions_fetches_its_own_jwt(self) -> None:
        self.add_rule("github", "--audience quorate --claim repository=acme/shop --role operator --namespace shop")

        def actions(request: BaseHTTPRequestHandler) -> tuple[int, dict[str, str], Any]:
            query = dict(parse_qsl(urlsplit(request.path).query))
            if request.headers["Authorization"] != "Bearer request-token" or "api-version" not in query:
                return 401, {}, {}
            claims = {"sub": "repo:acme/shop:ref:refs/heads/main", "repository": "acme/shop", "run_id": "4711"}
            return 200, {}, {"value": self.issuer.jwt(aud=query["audience"], **claims)}

        line = f"login --sso {self.address}"
        self.assertIn("id-token: write", self.quorate(line, 1, GITHUB_ACTIONS="true"))
        env = {
            "ACTIONS_ID_TOKEN_REQUEST_URL": f"{self.serve(actions)}/token?api-version=2.0",
            "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "request-token",
        }
        self.assertIn("audience `other`", self.quorate(f"{line} --audience other", 7, **env))
        self.assertIn("(operator in shop)", self.quorate(line, **env))
        self.quorate("config put shop-release --value 1")
        record = self.get("audit?object=shop-release")["items"][0]
        self.assertIn("repo:acme/shop:ref:refs/heads/main (run 4711)", json.dumps(record))

    def test_a_job_outlasts_a_busy_token_service(self) -> None:
        responses = [(503, {}, {}), (429, {"Retry-After": "1"}, {}), (200, {}, {"value": self.issuer.jwt()})]
        env = {"ACTIONS_ID_TOKEN_REQUEST_URL": self.serve(lambda _: responses.pop(0)), "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "token"}
        self.assertIn("(operator)", self.quorate(f"login --sso {self.address}", **env))
        responses.append((429, {"Retry-After": "3600"}, {}))
        self.assertRegex(self.quorate(f"login --sso {self.address}", 1, **env), "(?s)429.*run the job again")

    def test_an_issuer_that_limits_fetches_is_left_alone_and_named_as_the_cause(self) -> None:
        is_limited, refused = False, []

        def discovery(request: BaseHTTPRequestHandler) -> tuple[int, dict[str, str], Any]:
            if is_limited:
                refused.append(request.path)
                return 429, {"Retry-After": "3600"}, {}
            return 200, {}, {"issuer": url, "jwks_uri": f"{self.issuer.url}/.well-known/jwks.json"}

        url = self.serve(discovery)
        self.add_rule("limited", RULE, issuer=url)
        is_limited, unknown = True, self.issuer.jwt({"kid": "unknown"}, iss=url)
        for manager in (1, 2, 3):
            until("the cause is named", lambda manager=manager: "cannot be fetched" in self.exchange(unknown, manager).text)
        # Without `Retry-After`, an unknown key causes another fetch after 5 s.
        time.sleep(6)
        self.assertEqual((self.exchange(unknown).status, len(refused)), (401, 3))
        self.assertEqual(self.exchange(self.issuer.jwt(iss=url)).status, 201)

    def test_bad_jwts_get_401_and_no_token(self) -> None:
        contacted: list[str] = []
        stranger = self.serve(lambda request: (contacted.append(request.path) or 404, {}, {}))
        now = int(time.time())
        changes = {
            "expired": ({}, {"exp": now - 1}),
            "without an expiry": ({}, {"exp": None}),
            "not yet valid": ({}, {"nbf": now + 3000}),
            "another audience": ({}, {"aud": "other"}),
            "without an audience": ({}, {"aud": None}),
            "another issuer": ({}, {"iss": stranger}),
            "an unknown key id": ({"kid": "unknown", "jku": stranger}, {}),
            "not the key's algorithm": ({"alg": "PS256"}, {}),
            "too large": ({}, {"filler": "x" * 16_000}),
        }
        bad = dict(zip(changes, self.issuer.jwts(list(changes.values()))))
        good = self.issuer.jwt()
        header, claims, signature = good.split(".")
        bad |= {
            "unsigned": f"{encode_part({'alg': 'none'})}.{claims}.",
            "without its signature": f"{header}.{claims}.",
            "symmetric": f"{encode_part({'alg': 'HS256'})}.{claims}.{signature}",
            "changed claims": f"{header}.{encode_part(self.issuer.claims(sub='alice'))}.{signature}",
            "no JWT": "text",
        }
        before = self.token_ids()
        for name, jwt in bad.items():
            with self.subTest(name):
                page = self.exchange(jwt)
                code = "token_expired" if name == "expired" else "unauthenticated"
                self.assertEqual((page.status, json.loads(page.text).get("code")), (401, code), page)
        self.assertEqual(self.exchange(self.issuer.jwt(sub="another-job")).status, 403)
        self.assertEqual((self.token_ids(), contacted), (before, []))
        self.assertEqual(self.exchange(good).status, 201)

    def test_unknown_key_ids_cause_few_fetches(self) -> None:
        jwts = self.issuer.jwts([({"kid": f"unknown-{number}"}, {}) for number in range(60)])
        start, before = time.monotonic(), self.issuer.key_fetches()
        for jwt in jwts:
            self.assertEqual(self.exchange(jwt, manager=2).status, 401)
        fetches, seconds = self.issuer.key_fetches() - before, time.monotonic() - start
        # This manager fetches at most once in 5 s. The other two may make their periodic fetch.
        self.assertLessEqual(fetches, 1 + seconds // 5 + 2 * (1 + seconds // 300))

    def test_attempts_are_rate_limited(self) -> None:
        # A malformed body is refused at once, and counts like any other attempt.
        tls = ssl.create_default_context(cafile=self.cluster.ca)
        with closing(HTTPSConnection(urlsplit(self.cluster.endpoints[2]).netloc, context=tls)) as connection:

            def attempt() -> int:
                connection.request("POST", "/api/v1/sso/sign-in", "{}", {"Content-Type": "application/json"})
                with connection.getresponse() as response:
                    response.read()
                    return response.status

            self.assertTrue(any(attempt() == 429 for _ in range(900)))
        self.assertEqual(self.exchange(self.issuer.jwt(), manager=3).status, 201)

    def test_a_new_key_is_accepted_and_the_withdrawn_one_is_not(self) -> None:
        old = self.issuer.jwt()
        token = self.exchange(old).json["token"]
        self.issuer.rotate_key()
        new = self.issuer.jwt()
        until("the new key is accepted", lambda: self.exchange(new).status == 201)
        self.assertEqual(self.exchange(old).status, 401)
        # The other managers get the keys from the state.
        self.issuer.stop()
        until("another manager accepts the new key", lambda: self.exchange(new, manager=2).status == 201)
        self.assertEqual(self.exchange(old, manager=2).status, 401)
        self.assertEqual(self.call("configs", token=token).status, 200)

    def test_a_restarted_follower_verifies_while_the_issuer_is_down(self) -> None:
        jwt, follower = self.issuer.jwt(), self.follower()
        self.issuer.stop()
        self.cluster.kill(f"manager-{follower}")
        self.cluster.start(f"manager-{follower}")

        def responds() -> bool:
            with suppress(OSError):
                return self.call("sso/providers", manager=follower).status == 200
            return False

        until("the manager responds", responds)
        token = self.exchange(jwt, manager=follower).json["token"]
        for manager in (1, 2, 3):
            self.assertEqual(self.call("configs", token=token, manager=manager).status, 200)

    def test_a_callers_jwt_does_not_open_the_api(self) -> None:
        self.assertIn("use another audience", self.add_rule("chat", "--audience ci --agent chat --key-claim sub", 4))
        self.add_rule("chat", "--audience chat --agent chat --key-claim sub")
        for audience in ("chat", ["ci", "chat"]):
            jwt = self.issuer.jwt(aud=audience)
            refused = self.exchange(jwt)
            self.assertEqual(refused.status, 401)
            self.assertIn("for calls through the gateway", refused.text)
            self.assertEqual(self.call("agents", token=jwt).status, 401)

    def test_tokens_end_with_their_rule_or_their_lifetime(self) -> None:
        created = self.exchange(self.issuer.jwt()).json
        self.add_rule("ci", f"{RULE} --replace")
        self.assertIn(created["id"], self.token_ids())
        self.add_rule("ci", f"{RULE} --replace --expires 1s")
        self.assertNotIn(created["id"], self.token_ids())
        brief = self.exchange(self.issuer.jwt()).json
        until("the expired token is deleted", lambda: brief["id"] not in self.token_ids())
        until("the manager refuses it", lambda: self.call("configs", token=brief["token"]).status == 401)
