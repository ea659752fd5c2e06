"""Who may call which agent, and what a refusal reveals."""

import ssl
import subprocess
from base64 import b64encode
from contextlib import closing
from socket import create_connection
from urllib.parse import urlsplit
from urllib.request import HTTPBasicAuthHandler, HTTPPasswordMgrWithDefaultRealm, ProxyHandler, build_opener

from harness import until

from quorate import Invalid

from .gateway_case import GatewayTest


class Access(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.deploy_echo("shop-web", expose={"origins": ["https://app.example"]})
        cls.deploy_echo("bank")
        cls.deploy_echo("shop-hidden", expose=None)
        cls.deploy_echo("docs", expose={"auth": "none"})
        cls.shop = cls.caller("shop", "shop-*")

    def answer(self, path, **options):
        reply = self.call(path, **options)
        return reply.status, reply.body, sorted(item for item in reply.headers.items() if item[0] != "date")

    def test_a_refusal_is_the_same_whether_or_not_the_agent_exists(self):
        agent_id = self.cluster.client.agent("shop-web")["id"]
        paths = [
            "/bank/",
            "/bank",
            "/shop-hidden/",
            "/shop-missing/",
            f"/{agent_id}/",
            "/api/v1/agents",
            "/metrics",
            "/ui/",
            "//",
        ]
        wrong = self.shop[:20] + self.token[20:]
        for token, status in ((None, 401), (wrong, 401), (self.shop, 404), (self.cluster.token("viewer"), 404)):
            first, *others = (self.answer(path, token=token, headers={"Origin": "https://x.example"}) for path in paths)
            self.assertEqual(first[0], status)
            self.assertEqual(others, [first] * len(others))
        preflight = {"Origin": "https://x.example", "Access-Control-Request-Method": "POST"}
        first, *others = (self.answer(path, method="OPTIONS", token=None, headers=preflight) for path in ["/shop-web/", *paths])
        self.assertEqual(others, [first] * len(others))

    def test_no_path_or_host_leads_to_another_agent_or_to_the_api(self):
        for path in ("/shop-web/../bank/", "/shop-web/%2e%2e/bank/", "/shop-web/..%2fbank/"):
            self.assertEqual(self.call(path, token=self.shop).status, 400, path)
        self.assertEqual(self.call("/shop-web/", token=self.shop, headers={"Host": "bank.localhost"}).status, 404)
        self.assertEqual(self.call("/bank/", token=self.shop, headers={"Host": "shop-web.localhost"}).replica, "shop-web/1")
        self.assertEqual(self.call("/docs/", token=None, headers={"Host": "rebound.example"}).status, 421)
        self.assertEqual(self.call("/api/v1/agents", token=self.cluster.token("admin")).status, 404)

    def test_a_caller_token_can_list_its_agents_and_do_nothing_else(self):
        self.assertEqual([agent["name"] for agent in self.call("/", token=self.shop).json["items"]], ["docs", "shop-web"])
        self.assertEqual([self.call(path, token=None).status for path in ("/", "/_healthz")], [401, 200])
        for command in (["agent", "ls"], ["gateway", "ls"], ["hub", "send", "shop-web", "hi"], ["dashboard", "--no-open"]):
            with self.assertRaisesRegex(AssertionError, "exited with 7"):
                self.cluster.cli(*command, token=self.shop)
        self.assertRegex(self.cluster.cli("token", "ls"), r"shop +\S+ +caller +\S+ +shop-\*")
        self.assertEqual(self.call("/bank/", token=self.cluster.token("operator")).status, 200)

    def test_invalid_caller_tokens_are_rejected(self):
        for path, body in (
            ("tokens", {"role": "caller"}),
            ("gateway/tokens", {"agents": []}),
            ("gateway/tokens", {"agents": ["*a*"]}),
            ("gateway/tokens", {"agents": ["a"], "rate": 0}),
        ):
            with self.subTest(body), self.assertRaises(Invalid):
                self.cluster.client.api("POST", path, {"name": "invalid", **body})

    def test_a_new_token_works_at_once_and_revoking_it_cuts_its_calls_off(self):
        token = self.caller("brief", "bank")
        with self.stream("/bank/?ticks=1", token=token, manager=3) as ticks:
            self.assertEqual(ticks.status, 200)
            self.cluster.cli("token", "revoke", "brief", "--yes")
            self.assert_cut_off(ticks)
        self.assertEqual(self.call("/bank/", token=token, manager=3).status, 401)

    def test_only_an_admin_can_let_an_agent_be_public(self):
        self.addCleanup(self.cluster.cli, "gateway", "allow", "*")
        self.assertEqual(self.call("/docs/", token=None).status, 200)
        self.cluster.cli("gateway", "disallow", "*")
        until("a token is needed", lambda: self.call("/docs/", token=None).status == 401)
        self.assertIn("quorate gateway allow docs", self.cluster.cli("gateway", "ls"))
        with self.assertRaisesRegex(AssertionError, "quorate gateway allow bank"):
            self.cluster.cli("agent", "update", "bank", "--public")
        with self.assertRaisesRegex(AssertionError, "exited with 7"):
            self.cluster.cli("gateway", "allow", "docs", token=self.cluster.token("operator"))
        self.cluster.cli("gateway", "allow", "docs")
        self.assertEqual(self.call("/docs/", token=None, manager=2).status, 200)

    def test_a_public_agent_gets_its_own_credentials_but_no_token(self):
        def authorization(path, **options):
            return self.call(path, **options).json["headers"].get("authorization")

        self.assertEqual(authorization("/docs/", token="its-own"), "Bearer its-own")
        self.assertIsNone(authorization("/docs/", token=self.shop))
        self.assertEqual(authorization("/bank/", headers={"Quorate-Authorization": "Bearer its-own"}), "Bearer its-own")

    def test_a_token_in_an_unusual_form_does_not_reach_the_agent(self):
        for given in (self.token, f"Bearer {self.token[:-1]}", f"Basic {b64encode(f'{self.token}:x'.encode()).decode()}"):
            self.assertNotIn("authorization", self.call("/docs/", headers={"Authorization": given}).json["headers"])

    def test_a_waiting_call_is_not_sent_after_its_token_was_revoked(self):
        token = self.caller("waiting", "late")
        self.deploy_echo("late", wait=False, constraints="nowhere")
        with closing(self.connect()) as connection:
            connection.request("POST", "/late/", b"x", {"Authorization": f"Bearer {token}"})
            self.cluster.cli("token", "revoke", "waiting", "--yes")
            self.deploy_echo("late")
            self.assertIn(connection.getresponse().status, (401, 503))

    def test_a_browser_can_use_the_token_as_a_password_but_not_from_another_site(self):
        prompt = self.call("/", token=None, headers={"Accept": "text/html", "Host": "bank.localhost"})
        self.assertRegex(prompt.headers["WWW-Authenticate"], "^Basic ")
        basic = {"Authorization": f"Basic {b64encode(f'me:{self.token}'.encode()).decode()}"}
        self.assertNotIn("authorization", self.call("/bank/", headers=basic | {"Origin": self.urls[0]}).json["headers"])
        self.assertEqual(self.call("/bank/", "POST", headers=basic | {"Origin": "https://x.example"}).status, 403)

    def test_a_program_that_waits_for_the_challenge_can_send_a_password(self):
        passwords = HTTPPasswordMgrWithDefaultRealm()
        passwords.add_password(None, self.urls[0], "me", self.token)
        with build_opener(ProxyHandler({}), HTTPBasicAuthHandler(passwords)).open(f"{self.urls[0]}/bank/", b"x") as response:
            self.assertEqual(response.status, 200)
        for headers, schemes in (({}, ["Bearer", "Basic"]), ({"Sec-Fetch-Dest": "empty"}, ["Bearer"])):
            offered = self.call("/bank/", token=None, headers=headers).headers.get_all("WWW-Authenticate")
            self.assertEqual([challenge.split()[0] for challenge in offered], schemes)

    def test_only_listed_origins_can_read_responses(self):
        listed = self.call("/shop-web/", headers={"Origin": "https://app.example"})
        self.assertEqual(listed.headers["Access-Control-Allow-Origin"], "https://app.example")
        self.assertEqual(self.call("/shop-web/", headers={"Origin": "https://x.example"}).status, 403)
        self.assertIsNone(self.call("/bank/", headers={"Origin": "https://x.example"}).headers["Access-Control-Allow-Origin"])

    def test_tls_uses_the_clusters_certificate_or_reloads_the_operators(self):
        self.addCleanup(self.configure, 2)
        certificate, key = (str(self.cluster.home / name) for name in ("gateway.pem", "gateway-key.pem"))

        def is_served(ca, host):
            with create_connection(("127.0.0.1", urlsplit(self.urls[1]).port)) as plain:
                try:
                    secure = ssl.create_default_context(cafile=ca).wrap_socket(plain, server_hostname=host)
                except ssl.SSLCertVerificationError:
                    return False
                with secure, secure.makefile("rb") as response:
                    secure.sendall(f"GET / HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
                    return b'"x-forwarded-proto": "https"' in response.read()

        def issue():
            line = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=docs.apps.example"
            subprocess.run([*line.split(), "-out", certificate, "-keyout", key], capture_output=True, check=True)

        self.configure(2, plain=False, domain="apps.example")
        until("the cluster's certificate is served", lambda: is_served(self.cluster.ca, "docs.apps.example"))
        issue()
        self.configure(2, plain=False, domain="apps.example", cert_file=certificate, key_file=key)
        until("the operator's certificate is served", lambda: is_served(certificate, "docs.apps.example"))
        issue()
        until("the new certificate is served", lambda: is_served(certificate, "docs.apps.example"))
