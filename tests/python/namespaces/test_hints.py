"""A scoped token can follow the advice that it is shown, or the advice says that it needs an admin."""

import re
import shlex

from harness import until

from .api import UNPLACED, NamespaceTest
from .team import Team

UNAUTHORIZED = 7

# The commands of the cluster's nouns that `mark_admin_advice` leaves unmarked.
OPEN = (
    *("cluster status", "cluster ca save ca.pem", "container ls", "container get runner-1", "pool ls", "pool images"),
    *("namespace ls", "namespace get shop", "gateway status", "gateway ls", "token ls", "token create c --agent shop-web"),
    *("token revoke c", "migration ls", "secret ls", "hub stats", "hub topics", "events"),
)


class Hints(NamespaceTest):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.shop = Team(cls.admin, "shop")

    def test_unmarked_commands_accept_a_scoped_token(self) -> None:
        for command in OPEN:
            with self.subTest(command):
                self.shop.ok(*shlex.split(command))

    def test_every_view_of_a_waiting_agent_says_that_its_remedy_needs_an_admin(self) -> None:
        note = re.escape("(a namespace's token cannot run `quorate container label`: ask an admin)")
        self.assertEqual(self.shop.run("container", "label", "runner-1", "--label", "zone=nowhere").returncode, UNAUTHORIZED)
        self.shop.api.call("POST", "agents", {"name": "shop-waits", **UNPLACED})
        self.admin.call("POST", "agents", {"name": "waits", **UNPLACED})
        self.assertRegex(self.shop.ok("agent", "get", "waits"), note)
        self.assertRegex(self.shop.api.send("GET", "tables/agents").text, note)
        problems = until("it needs attention", lambda: self.shop.api.get("cluster/summary")["attention"]["items"])
        self.assertRegex(problems[0]["reason"], note)
        self.assertRegex(self.admin.get("agents/waits")["reason"], r"container label`, or change the agent's `constraints`$")

    def test_an_error_says_so_only_to_a_scoped_token(self) -> None:
        self.assert_problem(self.shop.api.send("GET", "cluster/health"), 403, "forbidden", "ask an admin")
        scoped, whole = (api.send("GET", "audit") for api in (self.shop.api, self.admin.create_token("ops", "operator")))
        self.assert_problem(scoped, 403, "forbidden", "role (a namespace's token cannot create such a token: ask an admin)")
        self.assertRegex(whole.json()["detail"], "a more privileged role$")
