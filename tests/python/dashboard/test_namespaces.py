"""Namespaces, the filter by namespace, single sign-on, and the dashboard of a token that is limited to namespaces."""

from harness import until
from harness.browser import Page, expect
from harness.issuers import Browser, Nanoidp

from .actions import ActionTest, choose, row
from .views import agent_views, cluster_views

# Part of the name of the other namespace, and so of all its objects.
MARK = "zebra"

CLUSTER_ONLY = ("/topology", "/stops", "/containers", "/engines", "/pools", "/discovery")
NAVIGATION = ["Overview", "Agents", "Gateway", "Messages", "Configs", "Secrets", "Events", "Namespaces"]

# The lists with a filter, and the object of each namespace that they show.
LISTS = {
    "/agents": "-web",
    "/gateway": "-web",
    "/messages": "-mailer",
    "/messages/topics": ".orders",
    "/messages/dead-letters": "-box",
    "/configs": "-settings",
    "/secrets": "-key",
    "/events": "-mailer",
}


class Namespaces(ActionTest):
    populated = False
    runners = 1

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for name in ("shop", MARK):
            cls.client.api("PUT", f"namespaces/{name}", {"quota": {"agents": 10}})
            cls.client.put_config(f"{name}-settings", name)
            cls.client.put_secret(f"{name}-key", name)
            health = {"kind": "exec", "command": ["true"]}
            cls.cluster.deploy(f"{name}-web", "--say", f"hello from {name}", expose={}, health=health)
            cls.cluster.deploy(f"{name}-trainer", wait=False, resources={"gpus": 8})
            cls.cluster.deploy(f"{name}-mailer", subscribe=[f"{name}.orders"])
            cls.cluster.cli("agent", "pause", f"{name}-mailer")
            cls.client.send(f"{name}-mailer", name)
            inbox = cls.client.inbox(f"{name}-box", subscribe=[])
            cls.client.send(f"inbox:{name}-box", name)
            inbox.nack(*until("a message arrives", lambda inbox=inbox: inbox.receive(1, 1)), dead=True, reason="unreadable")

    def scoped_token(self, name: str, role: str, **more: object) -> str:
        return self.client.api("POST", "tokens", {"name": name, "role": role, "namespaces": ["shop"], **more})["token"]

    def check_scoped_views(self, page: Page) -> None:
        """A request that the token may not make also fails the test, because its 403 is a console error."""
        expect(page.get_by_role("navigation", name="Main").get_by_role("link")).to_have_text(NAVIGATION)
        for path in [*cluster_views(), *agent_views("shop-web"), "/agents/shop-trainer/placement", "/configs/shop-settings"]:
            with self.subTest(path):
                self.visit(page, path)
                if path in CLUSTER_ONLY:
                    expect(page.get_by_role("main")).to_contain_text("your token is limited to namespaces")
                elif path in LISTS and "dead-letters" not in path:
                    expect(page.get_by_role("main")).to_contain_text(f"shop{LISTS[path]}")
                self.assertNotIn(MARK, page.content())
                links = page.locator("a").evaluate_all("(links) => links.map((link) => link.getAttribute('href') ?? '')")
                self.assertEqual([link for link in links if link.removeprefix("/ui").startswith(CLUSTER_ONLY)], [])

    def test_a_scoped_viewer_sees_only_its_namespace(self) -> None:
        page = self.open(token=self.scoped_token("reader", "viewer"))
        self.check_scoped_views(page)
        self.visit(page, "/agents/shop-web/output")
        expect(page.get_by_role("main")).to_contain_text("needs the operator role")

    def test_a_scoped_operator_sees_and_finds_only_its_namespace(self) -> None:
        page = self.open(token=self.scoped_token("writer", "operator"))
        expect(page.locator(".account")).to_contain_text("Role: operator in shop")
        expect(page.locator(".connection")).to_contain_text("Live")
        expect(row(page, "shop")).to_contain_text("3 of 10")
        self.assert_accessible(page)
        self.check_scoped_views(page)
        page.keyboard.press("Control+k")
        page.get_by_role("combobox", name="Search").fill("web")
        expect(page.get_by_role("listbox", name="Results").locator(".spacer")).to_have_text(["shop-web"])

    def test_traffic_from_outside_the_namespace_has_no_name(self) -> None:
        token = self.cluster.create_token(f"{MARK}-ci", "operator")
        self.cluster.cli("hub", "send", "shop-mailer", "hello", token=token)
        page = self.open("/messages/traffic", token=self.scoped_token("watcher", "viewer"))
        expect(page.get_by_role("table", name="Traffic")).to_contain_text("Operator outside your namespaces")
        self.assertNotIn(MARK, page.content())

    def test_the_example_spec_is_valid_for_a_scoped_operator(self) -> None:
        page = self.open("/deploy", token=self.scoped_token("deployer", "operator"))
        page.get_by_role("button", name="Deploy", exact=True).click()
        expect(page.get_by_role("dialog", name="Deploy shop-clock")).to_be_visible()

    def test_a_token_from_the_form_has_its_namespace_and_reads_logs(self) -> None:
        page = self.open("/tokens")
        page.get_by_role("button", name="New API token").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Name", exact=True).fill("support")
        dialog.get_by_label("Namespaces").fill("shop")
        dialog.get_by_label("Let it read the logs").check()
        command = "quorate token create support --role viewer --namespace shop --logs --expires 30d"
        expect(dialog.locator(".command code")).to_have_text(command)
        self.assert_command_parses(command)
        dialog.get_by_role("button", name="Create").click()
        token = dialog.locator(".new-token code").inner_text()
        dialog.get_by_role("button", name="Done").click()
        expect(page.get_by_role("row").filter(has_text="support")).to_contain_text("Viewer with logs in shop")

        viewer = self.open("/agents/shop-web", token=token)
        expect(viewer.get_by_role("link", name="Terminal")).to_have_count(0)
        viewer.get_by_role("link", name="Output").click()
        expect(viewer.get_by_role("log")).to_contain_text("hello from shop")

    def test_lists_are_filtered_by_namespace(self) -> None:
        page = self.open()
        for path, suffix in LISTS.items():
            with self.subTest(path):
                self.visit(page, path)
                table = page.get_by_role("table")
                expect(table).to_contain_text(MARK + suffix)
                page.get_by_label("Namespace", exact=True).select_option("shop")
                expect(page).to_have_url(self.cluster.url(f"{path}?namespace=shop"))
                expect(table).not_to_contain_text(MARK)
                expect(table).to_contain_text(f"shop{suffix}")
        self.visit(page, "/messages/dead-letters?namespace=shop")
        expect(page.get_by_label("Namespace", exact=True)).to_have_value("shop")
        expect(page.get_by_role("button", name="Purge all")).to_have_count(0)

    def test_a_namespace_is_created_edited_and_deleted(self) -> None:
        page = self.open("/namespaces")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="New namespace").click()
        for label, text in {"Name": "blog", "Agents": "0", "Memory in MiB": "512", "Reach": "shop, cluster"}.items():
            dialog.get_by_label(label, exact=True).fill(text)
        self.submit(page, "Create", "quorate namespace create blog --agents 0 --memory 512MiB --reach shop,cluster")
        expect(row(page, "blog")).to_contain_text("0 B of 512 MiB")
        self.assert_accessible(page)
        spec = self.client.api("GET", "namespaces/blog")["spec"]
        self.assertEqual(limits(spec), {"agents": 0, "memory_bytes": 512 << 20})
        self.assertCountEqual(spec["reach"], ["shop", "cluster"])

        # The form cannot show this size exactly, and must not change it.
        self.client.api("PUT", "namespaces/blog", spec | {"quota": spec["quota"] | {"blob_bytes": 1000}})
        expect(row(page, "blog")).to_contain_text("0 B of 1,000 B")
        choose(page, "Actions for blog", "Edit")
        for label, text in {"Agents": "", "Replicas": "4", "Reach": "shop"}.items():
            dialog.get_by_label(label, exact=True).fill(text)
        self.submit(page, "Save", "quorate namespace update blog --clear agents --replicas 4 --clear reach --reach shop")
        spec = self.client.api("GET", "namespaces/blog")["spec"]
        self.assertEqual(limits(spec), {"replicas": 4, "memory_bytes": 512 << 20, "blob_bytes": 1000})
        self.assertEqual(spec["reach"], ["shop"])

        choose(page, "Actions for blog", "Delete")
        self.submit(page, "Delete", "quorate namespace rm blog")
        expect(row(page, "blog")).to_have_count(0)

    def test_an_existing_namespace_is_not_replaced_by_a_new_one(self) -> None:
        self.expect_status(412)
        page = self.open("/namespaces")
        page.get_by_role("button", name="New namespace").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Name", exact=True).fill("shop")
        dialog.get_by_role("button", name="Create").click()
        expect(dialog.get_by_role("alert")).to_contain_text("already exists")
        self.assertEqual(limits(self.client.api("GET", "namespaces/shop")["spec"]), {"agents": 10})

    def test_tokens_and_the_audit_name_the_person_that_signed_in(self) -> None:
        issuer = Nanoidp(self.cluster.spare_port())
        self.addCleanup(issuer.close)
        rule = {"issuer": issuer.url, "audience": "ci", "claims": {"sub": ["u1"]}, "role": "operator", "namespaces": ["shop"]}
        self.client.api("PUT", "sso/rules/team", rule)
        jwt = issuer.jwt(sub="u1", email="alice@example.org", email_verified=True)
        token = Browser(self.cluster.ca).open(f"{self.cluster.endpoints[0]}/api/v1/sso/sign-in", {"jwt": jwt}).json["token"]
        self.cluster.cli("config", "put", "shop-release", "--value", "1", token=token)

        expect(self.open(token=token).locator(".account-name")).to_have_text("alice@example.org")
        page = self.open("/tokens")
        expect(page.get_by_role("table", name="API tokens")).to_contain_text("alice@example.org")
        cells = page.get_by_role("table", name="Rules for single sign-on").get_by_role("cell")
        expect(cells).to_have_text(["team", issuer.url, "ci", "sub=u1", "Operator in shop"])
        self.visit(page, "/audit?object=shop-release")
        expect(page.get_by_role("table")).to_contain_text("alice@example.org")
        page.get_by_role("button", name="Export").click()
        page.get_by_label("Format").select_option("csv")
        with page.expect_download() as download:
            page.get_by_role("dialog").get_by_role("button", name="Export").click()
        self.assertIn('"alice@example.org"', download.value.path().read_text())


def limits(spec: dict) -> dict[str, int]:
    return {name: limit for name, limit in spec["quota"].items() if limit is not None}
