"""Callers with the JWTs of nanoidp, the official MCP clients' OAuth flow, and tokens that are limited to a namespace."""

import json
import subprocess
import time

from harness import PATIENCE, until
from harness.issuers import Browser, Nanoidp, encode_part

from .gateway_case import HERE, MANAGERS, GatewayTest, gateway_urls

WELL_KNOWN = "/.well-known/oauth-protected-resource"


class Jwts(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.issuer = Nanoidp(cls.cluster.spare_port(), dynamic_registration={"enabled": True})
        cls.addClassCleanup(cls.issuer.close)
        for name in ("web", "bank", "shop-web"):
            cls.deploy_echo(name)
        cls.deploy_echo("web-public", expose={"auth": "none"})
        cls.deploy_echo("my-keys", keyed=True, expose={"protocol": "keys"})
        cls.deploy_echo("my-site", keyed=True)
        cls.cluster.deploy_script("my-hook", HERE / "agents/inbox.py", keyed=True, expose={"protocol": "webhook"})
        cls.rule("staff", "--audience gw --claim groups=staff --agent web* --scope email")
        cls.rule("users", "--audience users --agent my-* --key-claim sub")

    @classmethod
    def rule(cls, name, options, issuer=None):
        cls.cluster.cli("sso", "add", name, "--replace", "--issuer", (issuer or cls.issuer).url, *options.split())

    def staff(self, header=None, **claims):
        return self.issuer.jwt(header, **{"aud": "gw", "sub": "ada", "groups": ["staff"], **claims})

    def user(self, subject, **claims):
        return self.issuer.jwt(aud="users", sub=subject, **claims)

    def listed(self, token):
        return [item["name"] for item in self.call("/", token=token).json["items"]]

    def test_the_official_clients_sign_in_and_call_a_tool(self):
        program = {"command": self.python("mcp1"), "args": [str(HERE / "agents/mcp1_server.py"), "mcp"]}
        self.cluster.deploy("tools", **program, expose={"protocol": "mcp"})
        url = f"{self.urls[0]}/tools/mcp"
        self.addCleanup(self.cluster.cli, "sso", "rm", "tools")
        for audience in (url, f"{self.urls[0]}/"):
            self.rule("tools", f"--audience {audience} --claim groups=shop --agent tools")
            until(
                "the manager has the rule",
                lambda audience=audience: self.call(f"{WELL_KNOWN}/tools/mcp", token=None).json.get("resource") == audience,
            )
            for environment in ("mcp1", "mcp2"):
                line = [self.python(environment), HERE / "clients/mcp_oauth_client.py", url]
                client = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
                self.addCleanup(client.kill)
                redirect = self.issuer.authorize(client.stdout.readline().strip(), "alice")
                self.assertEqual(client.communicate(f"{redirect}\n", timeout=PATIENCE)[0], "5\n", (audience, environment))

    def test_a_user_cannot_reach_the_a2a_tasks_of_another(self):
        def send(user, path, body=None):
            token = self.staff(sub=user) if user else self.token
            return self.call(f"/a2a/{path}", "POST" if body else "GET", body, {"A2A-Version": "1.0"}, token=token)

        def rpc(method, **params):
            return {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}

        def start(user):
            message = {"messageId": user, "role": "ROLE_USER", "parts": [{"text": "task"}]}
            return send(user, "rpc", rpc("SendMessage", message=message)).json["result"]["task"]

        def ids(reply):
            return {task["id"] for task in reply.json.get("result", reply.json)["tasks"]}

        self.rule("a2a", "--audience gw --claim groups=staff --agent a2a")
        self.addCleanup(self.cluster.cli, "sso", "rm", "a2a")
        spec = {"command": self.python("mcp2"), "args": [str(HERE / "agents/a2a_chat.py")], "expose": {"protocol": "a2a"}}
        self.cluster.deploy("a2a", **spec, env={"VERSION": "1"})
        own, other = start("ada"), start("bob")
        for path in (("rpc", rpc("ListTasks")), ("rest/tasks",), ("rest/t%61sks",)):
            self.assertEqual((ids(send("ada", *path)), ids(send(None, *path))), ({own["id"]}, set()), path)
        self.assertEqual(send("ada", f"rest/tasks/{own['id']}").json["id"], own["id"])
        self.assertEqual(send("ada", f"rest/tasks/{other['id']}").status, 404)

        self.cluster.deploy("a2a", **spec, env={"VERSION": "2", "PER_CALLER": "1"})
        own, other = start("ada"), start("bob")
        self.assertEqual(ids(send("ada", "rest/tasks")), {own["id"]})
        self.assertEqual(send("ada", f"rest/tasks/{other['id']}").status, 404)

    def test_metadata_follows_the_rules_and_not_the_agents(self):
        port = self.urls[0].rpartition(":")[2]
        for name in ("web", "web-missing"):
            for host, path in ((f"127.0.0.1:{port}", f"/{name}/mcp"), (f"{name}.localhost:{port}", "/mcp")):
                refusal = self.call(path, token=None, headers={"Host": host})
                self.assertEqual(
                    refusal.headers["WWW-Authenticate"], f'Bearer resource_metadata="http://{host}{WELL_KNOWN}{path}"'
                )
                found = self.call(WELL_KNOWN + path, token=None, headers={"Host": host})
                expected = {
                    "resource": f"http://{host}{path}",
                    "authorization_servers": [self.issuer.url],
                    "bearer_methods_supported": ["header"],
                    "scopes_supported": ["email"],
                }
                self.assertEqual(found.json, expected)
                self.assertEqual([one.headers["Access-Control-Allow-Origin"] for one in (refusal, found)], ["*", "*"])
        for name in ("bank", "missing"):
            self.assertEqual(self.call(f"/{name}/", token=None).headers["WWW-Authenticate"], "Bearer")
            self.assertEqual(self.call(f"{WELL_KNOWN}/{name}", token=None).status, 401)
        self.assertEqual(self.call(WELL_KNOWN, token=None, headers={"Host": "web-public.localhost"}).json["path"], WELL_KNOWN)

    def test_the_agent_learns_the_user_and_never_the_jwt(self):
        jwt = self.staff(sub="zoë 1", email="zoe@example.org")
        claimed = {"Quorate-Caller": "token:root", "Quorate-Caller-Key": "bob", "Quorate_Caller_Name": "bob"}
        for agent in ("web", "web-public"):
            seen = self.call(f"/{agent}/", token=jwt, headers=claimed).json["headers"]
            self.assertEqual(
                {name: value for name, value in seen.items() if "caller" in name or name == "authorization"},
                {"quorate-caller": f"jwt:{self.issuer.url}#zo%C3%AB%201", "quorate-caller-name": "zoe@example.org"},
            )
        self.assertEqual(self.listed(jwt), ["web", "web-public"])
        refusals = [self.call(f"/{name}/", token=jwt) for name in ("bank", "missing")]
        self.assertEqual([(one.status, one.body) for one in refusals], [(404, refusals[0].body)] * 2)

    def test_an_applications_own_jwt_passes_through(self):
        for jwt in (self.staff(aud="app"), self.staff(aud="app", exp=1), self.staff(iss="https://app.example")):
            seen = self.call("/web-public/", token=jwt).json["headers"]
            self.assertEqual((seen["authorization"], seen.get("quorate-caller")), (f"Bearer {jwt}", None))

    def test_bad_jwts_are_refused_alike_for_every_name(self):
        head, claims, signature = self.staff().split(".")
        bad = {
            "expired": self.staff(exp=1),
            "unsigned": f"{encode_part({'alg': 'none'})}.{claims}.",
            "altered": f"{head}.{self.staff(sub='bob').split('.')[1]}.{signature}",
            "audience": self.staff(aud="other"),
            "issuer": self.staff(iss="https://other.example"),
            "key": f"{encode_part({'alg': 'RS256', 'kid': 'unknown'})}.{claims}.{signature}",
            "long": self.staff(padding="x" * 20_000),
        }
        for kind, jwt in bad.items():
            present, missing = (self.call(f"/{name}/", token=jwt) for name in ("web", "web-missing"))
            self.assertEqual((present.status, present.body), (401, missing.body), kind)
        self.assertEqual(self.call("/web-public/", token=bad["expired"]).status, 401)
        self.assertEqual(self.call("/web/", token=self.staff(groups=["guests"])).status, 403)

    def test_unknown_keys_do_not_each_cause_a_fetch(self):
        _, claims, signature = self.staff().split(".")
        before, began = self.issuer.key_fetches(), time.monotonic()
        for number in range(100):
            jwt = f"{encode_part({'alg': 'RS256', 'kid': str(number)})}.{claims}.{signature}"
            self.assertEqual(self.call("/web/", token=jwt).status, 401)
        # One fetch in 5 seconds, and each manager's periodic one.
        self.assertLessEqual(self.issuer.key_fetches() - before, 1 + (time.monotonic() - began) / 5 + len(MANAGERS))

    def test_a_bound_user_reaches_only_their_own_key(self):
        jwt = self.user("ada")
        for path in ("ada", "@me"):
            seen = self.call(f"/my-keys/{path}", token=jwt).json
            self.assertEqual((seen["path"], seen["headers"]["quorate-caller-key"]), ("/ada", "ada"))
        for path in ("bob", "ada/x", "ada%2F", "Ada", "%40me", "/ada"):
            for agent, method in (("my-keys", "GET"), ("my-keys", "POST"), ("my-keys", "DELETE"), ("my-hook", "POST")):
                self.assertEqual(self.call(f"/{agent}/{path}", method, token=jwt).status, 403, (agent, method, path))
        self.assertEqual([self.call(path, "POST", token=jwt).status for path in ("/my-hook", "/my-site/ada")], [403, 404])
        self.assertEqual(self.listed(jwt), ["my-hook", "my-keys", "web-public"])
        self.assertEqual(self.call("/my-keys/@me").json["path"], "/%40me")

    def test_only_the_page_of_a_bound_agent_is_open_and_only_if_an_admin_allows_it(self):
        self.assertEqual(self.call("/my-keys/", token=None).json["path"], "/")
        for path, method in (("/my-keys/ada", "GET"), ("/my-keys//", "GET"), ("/my-keys/", "POST"), ("/my-site/", "GET")):
            self.assertEqual(self.call(path, method, token=None).status, 401, path)
        self.addCleanup(until, "the agent is public again", lambda: self.call("/web-public/", token=None).status == 200)
        self.addCleanup(self.cluster.cli, "gateway", "allow", "*")
        self.cluster.cli("gateway", "disallow", "*")
        until("the page needs a credential", lambda: self.call("/my-keys/", token=None).status == 401)

    def test_a_request_id_belongs_to_one_subject_of_one_issuer(self):
        other = Nanoidp(self.cluster.spare_port())
        self.addCleanup(other.close)
        for name, issuer in (("first", self.issuer), ("second", other)):
            self.rule(name, "--audience team --agent my-hook --key-claim team", issuer)
            self.addCleanup(self.cluster.cli, "sso", "rm", name)
        senders = [(self.issuer, "ada"), (self.issuer, "bob"), (other, "ada"), (self.issuer, "ada")]
        repeated = []
        for number, (issuer, subject) in enumerate(senders):
            jwt = issuer.jwt(aud="team", sub=subject, team="red", jti=str(number))
            repeated.append(self.call("/my-hook/@me", "POST", "hi", {"Idempotency-Key": "1"}, token=jwt).json["repeated"])
        self.assertEqual(repeated, [False, False, False, True])

        def callers():
            lines = [json.loads(line["text"]) for line in self.cluster.client.logs("my-hook") if "quorate-caller" in line["text"]]
            return len(lines) >= 3 and [line["headers"]["quorate-caller"] for line in lines]

        self.assertEqual(until("the messages arrive", callers), [f"jwt:{issuer.url}#{name}" for issuer, name in senders[:3]])

    def test_each_subject_has_a_rate_of_its_own(self):
        self.rule("slow", "--audience slow --claim sub=user-* --agent web --rate 1")
        self.addCleanup(self.cluster.cli, "sso", "rm", "slow")
        jwts = self.issuer.jwts([({}, {"aud": "slow", "sub": f"user-{name}", "jti": str(at)}) for at, name in enumerate("aab")])
        until("two JWTs share a rate", lambda: [self.call("/web/", token=jwt).status for jwt in jwts[:2]] == [200, 429])
        self.assertEqual(self.call("/web/", token=jwts[2]).status, 200)

    def test_a_stream_ends_when_its_rule_changes_or_its_jwt_expires(self):
        self.rule("brief", "--audience brief --claim sub=ada --agent web")
        self.addCleanup(self.cluster.cli, "sso", "rm", "brief")
        jwt = self.issuer.jwt(aud="brief", sub="ada")
        with self.stream("/web/?ticks=1", token=jwt) as ticks:
            self.assertEqual(ticks.read(5), b"tick\n")
            self.rule("brief", "--audience brief --claim sub=ada --agent web")
            # Saving the same rule again ends no call. These ticks span several of the gateway's checks.
            for _ in range(50):
                self.assertEqual(ticks.read(5), b"tick\n")
            self.rule("brief", "--audience brief --claim sub=bob --agent web")
            self.assert_cut_off(ticks)
        self.assertEqual(self.call("/web/", token=jwt).status, 403)

        def is_cut_off_at_expiry():
            with self.stream("/web/?ticks=1", token=self.staff(exp=int(time.time()) + 4)) as ticks:
                # On a busy machine, the JWT may have expired before the call.
                if ticks.status == 401:
                    return False
                self.assert_cut_off(ticks)
                return True

        until("a stream outlives its JWT", is_cut_off_at_expiry)

    def test_callers_do_not_need_the_issuer_even_after_a_restart(self):
        self.addCleanup(self.issuer.start)
        self.issuer.stop()
        self.cluster.kill("manager-3")
        self.cluster.start("manager-3")
        gateway_urls(self.cluster)
        jwt = self.staff(sub="new")
        for manager in MANAGERS:
            until("the call succeeds", lambda manager=manager: self.call("/web/", token=jwt, manager=manager).status == 200)

    def test_the_api_refuses_a_callers_jwt(self):
        jwt, api = self.staff(), f"{self.cluster.endpoints[0]}/api/v1"
        self.assertEqual(self.call("/web/", token=jwt).status, 200)
        self.assertEqual(Browser(self.cluster.ca).open(f"{api}/agents", token=jwt).status, 401)
        self.assertEqual(Browser(self.cluster.ca).open(f"{api}/sso/sign-in", {"jwt": jwt}).status, 401)

    def test_an_operator_of_a_namespace_calls_only_its_agents(self):
        self.cluster.cli("namespace", "create", "shop")
        token = self.cluster.cli("token", "create", "shop-ci", "--role", "operator", "--namespace", "shop").strip()
        self.assertEqual(self.call("/shop-web/", token=token).status, 200)
        missing = self.call("/missing/", token=token)
        for path, method in (("/bank/", "GET"), ("/my-keys/ada", "GET"), ("/my-hook/ada", "POST")):
            refusal = self.call(path, method, token=token)
            self.assertEqual((refusal.status, refusal.body), (404, missing.body), path)
        self.assertEqual(self.listed(token), ["shop-web", "web-public"])
