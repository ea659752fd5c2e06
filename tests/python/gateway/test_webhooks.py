"""Webhooks: durable delivery, keys, signatures and repeated deliveries."""

import hmac
import json
import subprocess
import time
from base64 import b64encode

from harness import TOOLS, until

from quorate import QuorateError

from .gateway_case import HERE, MANAGERS, GatewayTest, deploy_example, gateway_urls

KEY = "whsec_c2VjcmV0"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def signed_by_sdks(*requests):
    """The headers for each `(scheme, url, body)`, from the senders' own packages."""
    packages = [f"--with={one}" for one in ("slack-sdk==3.53.0", "svix==2.9.1", "twilio==9.14.1")]
    given = json.dumps([(scheme, KEY, url, body) for scheme, url, body in requests])
    line = [TOOLS / "uv/bin/uv", "run", "--quiet", "--no-project", *packages, HERE / "clients/signatures.py", given]
    return json.loads(subprocess.run(line, stdout=subprocess.PIPE, check=True).stdout)


class Webhooks(GatewayTest):
    def deploy(self, name, expose=None, **spec):
        self.cluster.deploy_script(name, HERE / "agents/inbox.py", expose={"protocol": "webhook", **(expose or {})}, **spec)

    def deploy_signed(self, name, scheme, **signature):
        self.cluster.client.put_secret(name, KEY)
        self.deploy(name, {"auth": "none", "signature": {"secret": name, "scheme": scheme, **signature}})

    def post(self, path, body, headers, **options):
        """Posts without a token, and in order with the other requests."""
        return self.call(path, "POST", body, {"Content-Type": "application/json", "Quorate-Key": "k"} | headers, None, **options)

    def bodies(self, name, count):
        return [message["body"] for message in self.received(name, count)]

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
        self.assertEqual([self.call("/users/other", "POST", body, delivery).status for body in (b"x", b"y")], [202, 422])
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
            for forged, detail in (
                (self.call("/signed", "POST", body + b" ", headers, None), "^the signature does not match"),
                (self.call("/signed", "POST", body, {}, None), "^the request has no `.*signature.*` header"),
            ):
                self.assertEqual((forged.status, forged.json["code"]), (401, "unauthenticated"), scheme)
                self.assertRegex(forged.json["detail"], detail)
            repeated = [self.call("/signed", "POST", body, headers, None).json["repeated"] for _ in range(2)]
            self.assertEqual(repeated, [False, True], scheme)
        self.assertEqual(len(self.received("signed", 3)), 3)

    def test_slack_checks_the_url_and_sends_events_and_commands(self):
        self.deploy_signed("slack", "slack")
        check = '{"type": "url_verification", "challenge": "say this"}'
        event, retry, command = '{"event_id": "Ev1"}', '{"event_id": "Ev1", "again": true}', "command=%2Fask&text=hi"
        bodies = (check, event, retry, command)
        signed = dict(zip(bodies, signed_by_sdks(*(("slack", "", body) for body in bodies)), strict=True))
        self.assertEqual(self.post("/slack", check, signed[check]).json, {"challenge": "say this"})
        self.assertEqual(self.post("/slack", check, signed[event]).status, 401)
        self.assertEqual(self.post("/slack", "ssl_check=1&token=x", FORM).status, 200)
        for body, kind in ((event, {}), (retry, {}), (command, FORM)):
            reply = self.post("/slack", body, signed[body] | kind)
            self.assertEqual((reply.status, reply.body), (200, b""))
        self.assertEqual(self.bodies("slack", 2), [{"event_id": "Ev1"}, command])

    def test_twilio_signs_the_url_and_gets_twiml(self):
        self.deploy_signed("sms", "twilio")
        sent, delivered = (f"MessageSid=SM1&To=%2B1800&Body=gr%C3%BC%C3%9F+dich&City=&Status={one}" for one in ("sent", "read"))
        by_path, by_host = signed_by_sdks(
            ("twilio", f"{self.urls[0]}/sms?a=1", sent), ("twilio", "http://sms.localhost", delivered)
        )
        self.assertIn("gateway.url", self.post("/sms?a=2", sent, by_path | FORM).json["detail"])
        for path, body, headers in [("/sms?a=1", sent, by_path)] * 2 + [("/", delivered, by_host | {"Host": "sms.localhost"})]:
            reply = self.post(path, body, headers | FORM)
            self.assertEqual((reply.status, reply.headers["Content-Type"], reply.body), (200, "text/xml", b"<Response/>"))
        self.assertEqual(self.bodies("sms", 2), [sent, delivered])

    def test_svix_sends_standard_webhooks_under_its_own_name(self):
        self.deploy_signed("svix", "standard")
        (headers,) = signed_by_sdks(("svix", "", "{}"))
        self.assertEqual([self.post("/svix", "{}", headers).json["repeated"] for _ in range(2)], [False, True])

    def test_the_secret_of_telegram_does_not_reach_the_agent(self):
        self.deploy_signed("telegram", "telegram")
        replies = [self.post("/telegram", {"update_id": one}, {"X-Telegram-Bot-Api-Secret-Token": KEY}) for one in (7, 7, 8)]
        self.assertEqual([(one.status, one.json["repeated"]) for one in replies], [(200, False), (200, True), (200, False)])
        self.assertNotIn(KEY, json.dumps(self.received("telegram", 2)))

    def test_meta_checks_the_url_with_a_verify_token(self):
        with self.assertRaisesRegex(QuorateError, "quorate secret put verify"):
            self.deploy_signed("meta", "meta", verify_token="verify")
        self.cluster.client.put_secret("verify", "it is me")
        self.deploy_signed("meta", "meta", verify_token="verify")
        check = "/meta?hub.mode=subscribe&hub.challenge=1158201444&hub.verify_token="
        right = self.call(check + "it+is%20me", token=None)
        self.assertEqual((right.status, right.body), (200, b"1158201444"))
        self.assertEqual([self.call(path, token=None).status for path in (check, check + KEY, "/meta")], [401, 401, 405])
        signed = {"X-Hub-Signature-256": "sha256=" + hmac.digest(KEY.encode(), b"{}", "sha256").hex()}
        replies = [self.post("/meta", "{}", signed) for _ in range(2)]
        self.assertEqual([(one.status, one.json["repeated"]) for one in replies], [(200, False), (200, True)])

    def test_a_raw_body_arrives_as_it_was_sent(self):
        self.deploy("raw", {"auth": "none", "raw_body": True})
        body = '{\r\n "a": 1.10, "b": "\\u00fc" }\n'
        self.post("/raw", body, {"Paddle-Signature": "ts=1;h1=ab"})
        (message,) = self.received("raw", 1)
        self.assertEqual((message["body"], message["headers"]["paddle-signature"]), ({"bytes": body}, "ts=1;h1=ab"))

    def test_refused_signatures_are_counted_on_all_managers(self):
        self.deploy_signed("counted", "telegram")
        for manager in MANAGERS:
            self.assertEqual(self.post("/counted", "{}", {"X-Telegram-Bot-Api-Secret-Token": "x"}, manager=manager).status, 401)
        agent = self.cluster.client.api("GET", "gateway/agents/counted")
        self.assertEqual(
            (agent["calls"]["refused_signatures"], sum(one["refused_signatures"] for one in agent["minutes"])), (3, 3)
        )
        self.assertRegex(self.cluster.cli("gateway", "ls"), r"(?s)ERRORS +REFUSED .* counted +webhook +none +3 +0 +3 ")
        self.assertRegex(self.cluster.cli("gateway", "status"), r"signatures refused in the last 15 minutes: [1-9]")
        metrics = self.cluster.fetch("/metrics", self.cluster.token("admin"))
        self.assertRegex(metrics, r'quorate_gateway_refused_signatures_total\{reason="wrong"\} [1-9]')
