"""Webhooks: durable delivery, keys, signatures and repeated deliveries."""

import hmac
import json
import time
from base64 import b64encode

from gateway_case import HERE, MANAGERS, GatewayTest, deploy_example, gateway_urls
from harness import until

from quorate import QuorateError


class Webhooks(GatewayTest):
    def deploy(self, name, expose=None, **spec):
        self.cluster.deploy_script(name, HERE / "agents/inbox.py", expose={"protocol": "webhook", **(expose or {})}, **spec)

    def received(self, name, count):
        def printed():
            lines = [json.loads(line["text"]) for line in self.cluster.client.logs(name) if line["text"].startswith("{")]
            return lines if len(lines) >= count else None

        return until(f"{name} has {count} messages", printed)

    def test_the_example_gets_an_event(self):
        self.assertIn(f"url: {self.urls[0]}/pushes ", deploy_example(self.cluster, "webhook"))
        self.assertEqual(self.call("/pushes", "POST", {"ref": "main"}, {"X-GitHub-Event": "push"}).status, 202)
        until("it is printed", lambda: "push: {'ref': 'main'}" in self.cluster.cli("agent", "logs", "pushes"))

    def test_a_body_keeps_its_form_and_the_token_is_withheld(self):
        self.deploy("forms")
        as_json = {"Content-Type": "application/json"}
        for body, headers in (('{\n"a": 1\r\n}\n', as_json), ("{broken", as_json), ("a=1", {}), (b"\xff" * (1 << 20), {})):
            self.assertEqual(
                self.call("/forms?source=ci", "POST", body, headers | {"Cookie": "c", "Quorate-Key": "k"}).status, 202
            )
        messages = self.received("forms", 4)
        self.assertEqual([message["body"] for message in messages], [{"a": 1}, "{broken", "a=1", {"bytes": 1 << 20}])
        expected = {"content-type": "application/json", "quorate-caller": "token:everyone", "quorate-query": "source=ci"}
        self.assertEqual((messages[0]["from"], messages[0]["headers"]), ("webhook", expected | {"quorate-key": "k"}))

    def test_bad_requests_store_nothing(self):
        self.deploy("strict", mailbox={"max_messages": 1})
        self.cluster.cli("agent", "pause", "strict", "--wait")
        self.assertEqual(self.call("/strict").status, 405)
        self.assertEqual(self.call("/strict/alice", "POST", b"x").status, 404)
        self.assertEqual(self.call("/strict", "POST", headers={"Content-Length": str(9 << 20)}).status, 413)
        self.assertEqual([self.call("/strict", "POST", b"x").status for _ in range(2)], [202, 503])

    def test_the_path_names_a_key(self):
        self.deploy("users", keyed=True)
        delivery = {"Idempotency-Key": "same"}
        for path in ("/users/a%40b/%C3%BC%20c", "/users/other"):
            self.assertFalse(self.call(path, "POST", b"x", delivery).json["repeated"])
        self.assertEqual({message["to"] for message in self.received("users", 2)}, {"users@a@b/ü c", "users@other"})
        self.assertEqual([self.call(f"/users/{key}", "POST", b"x").status for key in ("%ff", "k" * 257)], [400, 400])

    def test_an_accepted_delivery_survives_the_leader_and_is_not_repeated(self):
        self.deploy("orders")
        self.cluster.cli("agent", "pause", "orders", "--wait")
        leader, delivery = self.cluster.leader(), {"X-GitHub-Delivery": "d-1"}
        first = self.call("/orders", "POST", b"first", delivery, manager=leader).json
        self.cluster.kill(f"manager-{leader}")
        self.addCleanup(gateway_urls, self.cluster)
        self.addCleanup(self.cluster.start, f"manager-{leader}")
        self.cluster.cli("agent", "resume", "orders")
        for manager in set(MANAGERS) - {leader}:
            self.assertEqual(self.call("/orders", "POST", b"again", delivery, manager=manager).json, first | {"repeated": True})
        self.call("/orders", "POST", b"another sender", delivery, token=self.caller("another", "orders"), manager=manager)
        self.assertEqual([message["body"] for message in self.received("orders", 2)], ["first", "another sender"])

    def test_only_a_valid_signature_is_accepted(self):
        with self.assertRaisesRegex(QuorateError, "quorate secret put signing-key"):
            self.deploy("signed", {"signature": {"secret": "signing-key"}})
        self.cluster.client.put_secret("signing-key", "open sesame\n")
        body, now = b'{"id": "evt_1"}', int(time.time())

        def sign(preamble):
            return hmac.digest(b"open sesame", preamble.encode() + body, "sha256")

        standard = {"Webhook-Id": "m", "Webhook-Timestamp": str(now)}
        for scheme, headers in (
            ("body", {"X-Hub-Signature-256": f"sha256={sign('').hex()}", "X-GitHub-Delivery": "d"}),
            ("standard", standard | {"Webhook-Signature": f"v1,{b64encode(sign(f'm.{now}.')).decode()}"}),
            ("stripe", {"Stripe-Signature": f"t={now},v1={sign(f'{now}.').hex()}"}),
        ):
            self.deploy("signed", {"auth": "none", "signature": {"secret": "signing-key", "scheme": scheme}})
            missing = self.call("/missing", "POST", body, token=None)
            for forged in (
                self.call("/signed", "POST", body + b" ", headers, None),
                self.call("/signed", "POST", body, {}, None),
            ):
                self.assertEqual((forged.status, forged.body), (401, missing.body), scheme)
            repeated = [self.call("/signed", "POST", body, headers, None).json["repeated"] for _ in range(2)]
            self.assertEqual(repeated, [False, True], scheme)
        self.assertEqual(len(self.received("signed", 3)), 3)
