"""A second issuer, which has a private CA, an elliptic-curve key and an exact redirect URI."""

import json

from harness.issuers import CLIENT_ID, Glewlwyd, Issuer

from .sso_case import ISSUER_PORT, REDIRECT_PORT, SsoTest


class WithGlewlwyd(SsoTest):
    @classmethod
    def start_issuer(cls) -> Issuer:
        return Glewlwyd(ISSUER_PORT, REDIRECT_PORT)

    def test_a_person_signs_in(self) -> None:
        rule = f"--client-id {CLIENT_ID} --claim email=alice@example.org --role admin"
        self.assertIn("certificate", self.add_rule("admins", rule, 2))
        self.add_rule("admins", f"{rule} --issuer-ca {self.issuer.ca}")

        options = f"{self.address} --port {REDIRECT_PORT}"
        self.assertIn("no rule gives access to `bob@example.org`", self.login("bob", options, code=7))
        done = self.login("alice", options)
        self.assertEqual((done["role"], done["identity"]["name"]), ("admin", "alice@example.org"))
        self.quorate("token create from-sso --role viewer")
        self.assertIn("alice@example.org", json.dumps(self.get("audit?object=from-sso")["items"][0]))
