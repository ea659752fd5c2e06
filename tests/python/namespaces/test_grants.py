"""What an admin and a team see of withdrawn grants and of caller tokens, through the command line."""

import json

from .api import UNPLACED, NamespaceTest


class Grants(NamespaceTest):
    runners = 0

    def quorate(self, line: str, token: str | None = None, code: int = 0) -> str:
        """Returns the standard output, followed by the errors."""
        done = self.cluster.attempt(*line.split(), token=token)
        self.assertEqual(done.returncode, code, f"{line}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def test_an_update_names_the_agents_that_exceed_the_settings(self) -> None:
        self.quorate("namespace create news --reach billing --max-priority 5")
        team = self.admin.create_token("news", "operator", "news")
        spec = UNPLACED | {"name": "news-reader", "subscribe": ["billing.>"], "priority": 5}
        team.call("POST", "agents", spec)
        self.admin.call("POST", "agents", UNPLACED | {"name": "news-special", "allow": {"call": ["crm"]}})
        message = {"to": "topic:billing.paid", "text": "hello"}
        self.assertEqual(self.admin.call("POST", "hub/send", message)["recipients"], 1)

        updated = self.quorate("namespace update news --clear reach --max-priority 2")
        self.assertEqual(self.admin.call("POST", "hub/send", message)["recipients"], 0)
        for said in (updated, self.quorate("namespace get news", team.token)):
            self.assertRegex(said, r"news-reader +reach billing +withdrawn")
            self.assertRegex(said, r"news-reader +max_priority 5 +withdrawn; it has priority 2")
            self.assertRegex(said, r"news-special +reach crm +still in effect")
        update = team.send("PUT", "agents/news-reader", spec | {"priority": 2})
        self.assert_problem(update, 403, "forbidden", "--reach billing")

    def test_a_team_manages_the_caller_tokens_of_its_own_agents(self) -> None:
        for name in ("shop", "bank"):
            self.quorate(f"namespace create {name}")
        shop, bank = (self.admin.create_token(f"{name}-ci", "operator", name).token for name in ("shop", "bank"))
        self.quorate("--namespace shop token create site --agent web --agent chat@eu/*", shop)
        self.quorate("token create app --agent * --namespace shop", shop)
        self.quorate("token create bank-site --agent bank-web", bank)
        listed = json.loads(self.quorate("token ls -o json", shop))["items"]
        scopes = {one["name"]: one["scope"]["agents"] + one["scope"].get("keys", []) for one in listed}
        self.assertEqual(scopes, {"shop-site": ["shop-web", "agent:shop-chat@eu/*"], "shop-app": ["shop-*"]})

        self.assertIn("outside namespace `shop`", self.quorate("token create shop-x --agent bank-web", shop, 7))
        self.quorate("token create shop-more --role operator --namespace shop", shop, 7)
        for foreign in ("bank-site", "shop-ci", "admin"):
            self.quorate(f"token revoke {foreign}", shop, 3)
        for other in (self.admin.create_token("eye", "viewer", "shop"), self.admin.create_token("whole", "operator")):
            for line in ("token ls", "token create shop-x --agent shop-web", "token revoke shop-site"):
                self.quorate(line, other.token, 7)
            self.assert_problem(other.send("DELETE", "tokens/shop-site"), 403, "forbidden")
        self.quorate("--namespace shop token revoke site", shop)
        self.assertEqual(self.quorate("token ls -q", shop).split(), ["shop-app"])
