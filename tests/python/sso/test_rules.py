"""`quorate sso`, and the check of a new rule's issuer."""

import json
from http.server import BaseHTTPRequestHandler
from typing import Any

from harness.issuers import Browser

from .sso_case import SsoTest

RULE = "--audience ci --claim sub=job --role viewer"


class Rules(SsoTest):
    def test_a_rule_is_added_shown_and_removed(self) -> None:
        self.add_rule("ci", f"{RULE} --claim sub=other --namespace shop,blog --logs --expires 30m")
        self.assertRegex(self.quorate("sso ls"), r"ci .* sub=job\|other +viewer +shop,blog")
        spec = json.loads(self.quorate("sso get ci -o json"))["spec"]
        self.assertEqual((spec["logs"], spec["token_seconds"], spec["browser"]), (True, 1800, False))
        self.assertIn("--replace", self.add_rule("ci", RULE, 4))
        self.assertEqual(self.call("sso/rules", token=self.cluster.token("operator")).status, 403)
        self.assertIn("quorate sso ls", self.quorate("sso rm absent ci", 3))
        self.quorate("sso get ci", 3)
        operations = [record["operation"] for record in self.get("audit?object=ci")["items"]]
        self.assertEqual(operations[:2], ["sso.delete_rule", "sso.put_rule"])

    def test_unsafe_rules_are_refused(self) -> None:
        for options, code, expected in [
            ("--audience ci --role viewer", 2, "add a condition on a claim"),
            ("--audience ci --role viewer --claim sub=*", 2, "add a condition on a claim"),
            ("--audience ci --role admin --claim sub=job --namespace shop", 2, "an admin cannot be limited"),
            (f"{RULE} --namespace absent", 3, "absent"),
        ]:
            self.assertIn(expected, self.add_rule("bad", options, code))
        self.assertEqual(self.get("sso/rules")["items"], [])

    def test_a_new_rule_needs_its_issuer_and_a_change_does_not(self) -> None:
        self.assertIn(f"names the issuer `{self.issuer.url}`", self.add_rule("ci", RULE, 2, issuer=f"{self.issuer.url}/"))
        self.add_rule("ci", RULE)
        self.issuer.stop()
        self.assertIn(f"cannot use the issuer `{self.issuer.url}`", self.add_rule("other", RULE, 2))
        self.add_rule("ci", f"{RULE} --namespace shop --replace")

    def test_an_issuers_responses_are_checked(self) -> None:
        keys = Browser().open(f"{self.issuer.url}/.well-known/jwks.json").json
        pages: dict[str, tuple[int, dict[str, str], Any]] = {}

        def respond(request: BaseHTTPRequestHandler) -> tuple[int, dict[str, str], Any]:
            return pages.get(request.path, (404, {}, {}))

        issuer = self.serve(respond)
        self.assertIn("404", self.add_rule("ci", RULE, 2, issuer=issuer))
        pages["/.well-known/oauth-authorization-server"] = (200, {}, {"issuer": issuer, "jwks_uri": f"{issuer}/keys"})
        manager = self.cluster.endpoints[0]
        for page, expected in [
            ((200, {}, "text"), "does not return a JSON Web Key Set"),
            ((200, {}, {"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}), "publishes no RSA"),
            ((200, {}, keys | {"filler": "x" * 300_000}), "larger than 256 KiB"),
            ((302, {"Location": "/keys"}, {}), "redirects more than"),
            ((302, {"Location": f"file://{self.cluster.ca}"}, {}), "must use https"),
            ((302, {"Location": manager}, {}), "a manager of this cluster listens"),
        ]:
            pages["/keys"] = page
            self.assertIn(expected, self.add_rule("ci", RULE, 2, issuer=issuer))
        pages["/keys"], pages["/moved"] = (302, {"Location": "/moved"}, {}), (200, {}, keys)
        self.assertIn("no endpoints", self.add_rule("ci", "--client-id ci --claim sub=job --role viewer", 2, issuer=issuer))
        self.add_rule("ci", RULE, issuer=issuer)
        self.assertEqual(self.exchange(self.issuer.jwt(iss=issuer)).status, 201)
