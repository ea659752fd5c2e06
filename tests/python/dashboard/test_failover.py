"""The open page while managers die."""

import re

from harness import ROOT, until
from harness.browser import DashboardTest, Page, expect, wait_for_view

ROUTES = ROOT / "src/dashboard/js/routes.js"
MANAGERS = (1, 2, 3)

LOADED_FILES = "performance.getEntriesByType('resource').map(({ name }) => new URL(name).pathname)"


class Failover(DashboardTest):
    populated = False
    runners = 1

    def setUp(self) -> None:
        super().setUp()
        self.expect_connection_errors()
        # The relay answers 502 when its manager dies during a request.
        self.expect_status(502, 503, 504)
        self.addCleanup(self.restart_managers)

    def restart_managers(self) -> None:
        for manager in MANAGERS:
            self.cluster.start(f"manager-{manager}")

        def are_healthy() -> bool:
            status = self.client.api("GET", "cluster/status")
            return status["leader"] and all(manager["healthy"] for manager in status["managers"])

        until("all managers are healthy", are_healthy)

    def wait_until_all_views_are_loaded(self, page: Page) -> None:
        """The page loads the other views in the background, from the manager that served it."""
        files = {f"/ui/js/{file}" for file in re.findall(r'import\("\./(.+?)"\)', ROUTES.read_text())}
        self.assertGreater(len(files), 10)
        until("the page has loaded all views", lambda: files <= set(page.evaluate(LOADED_FILES)))
        # Their own imports may still be on the way.
        page.evaluate("async (files) => { await Promise.all(files.map((file) => import(file))); }", list(files))

    def serving_manager(self, page: Page) -> int:
        return int(page.get_by_text(re.compile(r"^via manager \d$")).inner_text()[-1])

    def kill_the_leader_that_serves(self, page: Page, agent: str) -> None:
        """Expects the page to follow the agent's output, and checks that it goes on without a reload."""
        expect(page.get_by_text("before the kill")).to_be_visible()
        self.wait_until_all_views_are_loaded(page)
        manager = self.serving_manager(page)
        if self.cluster.leader() != manager:
            self.cluster.cli("cluster", "transfer", "--to", str(manager))
        until(f"manager {manager} leads", lambda: self.cluster.leader() == manager)
        page.evaluate("window.wasNotReloaded = true")

        self.cluster.kill(f"manager-{manager}")
        expect(page.get_by_text(re.compile(f"^via manager [^{manager}]$"))).to_be_visible()
        expect(page.locator("body")).to_have_attribute("data-connection", "live")
        expect(page.locator(".banner")).to_have_count(0)

        (self.cluster.home / agent).touch()
        expect(page.get_by_text("after the kill")).to_be_visible()
        expect(page.get_by_text("before the kill")).to_have_count(1)

        # A WebSocket also reaches the new manager.
        page.get_by_role("link", name="Terminal").click()
        page.get_by_label("Command", exact=True).fill("expr 1000 + 234")
        page.get_by_role("button", name="Connect").click()
        expect(page.get_by_text("Exited with 0")).to_be_visible()

        # This view was not open before, and its table changes only through the new manager.
        page.get_by_role("navigation", name="Main").get_by_role("link", name="Agents").click()
        expect(page.get_by_role("heading", level=1)).to_have_text("Agents")
        wait_for_view(page)
        newcomer = self.cluster.deploy(f"{agent}-newcomer")
        page.get_by_role("link", name=newcomer).click()
        page.get_by_role("button", name="Scale").click()
        page.get_by_role("dialog").get_by_label("Replicas").fill("2")
        page.get_by_role("dialog").get_by_role("button", name="Scale").click()
        until("the write has arrived", lambda: self.client.agent(newcomer)["spec"]["replicas"] == 2)
        self.assertTrue(page.evaluate("window.wasNotReloaded"))

    def deploy_waiter(self, name: str) -> str:
        """Deploys an agent that prints a second line once the file of its name exists."""
        script = 'echo before the kill; until [ -e "$0" ]; do sleep 0.2; done; echo after the kill; exec sleep 3600'
        return self.cluster.deploy(name, command="sh", args=["-c", script, str(self.cluster.home / name)])

    def test_the_page_outlives_the_leader_that_served_it(self) -> None:
        agent = self.deploy_waiter("direct")
        page = self.open(f"/agents/{agent}/output", manager=self.cluster.leader())
        self.kill_the_leader_that_serves(page, agent)

    def test_the_page_outlives_the_leader_behind_the_relay(self) -> None:
        agent = self.deploy_waiter("relayed")
        page = self.new_page()
        page.goto(self.start_relay().replace("/ui/", f"/ui/agents/{agent}/output"))
        wait_for_view(page)
        self.kill_the_leader_that_serves(page, agent)
        page.reload()
        wait_for_view(page)

    def test_a_lost_quorum_and_a_lost_connection_are_shown_with_the_age_of_the_data(self) -> None:
        self.client.put_config("before", "value")
        page = self.open("/configs")
        self.wait_until_all_views_are_loaded(page)
        banner, old_row = page.locator(".banner"), page.get_by_role("link", name="before")
        expect(old_row).to_be_visible()
        expect(banner).to_have_count(0)

        self.cluster.kill("manager-2")
        self.cluster.kill("manager-3")
        expect(banner).to_contain_text("No quorum")
        expect(banner).to_contain_text("This data was current at")
        expect(old_row).to_be_visible()
        self.assert_accessible(page)
        # Other views show the remaining manager's own state.
        self.visit(page, "/containers")
        expect(page.get_by_role("link", name="runner-1")).to_be_visible()
        expect(banner).to_contain_text("This data may be old")
        self.visit(page, "/configs")
        expect(old_row).to_be_visible()

        self.cluster.kill("manager-1")
        expect(banner).to_contain_text("Connection lost")
        expect(banner).to_contain_text("This data")
        expect(old_row).to_be_visible()

        self.restart_managers()
        self.client.put_config("after", "value")
        expect(page.get_by_role("link", name="after")).to_be_visible()
        expect(banner).to_have_count(0)
