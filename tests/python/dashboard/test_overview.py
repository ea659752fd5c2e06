"""The overview, the topology and the search box."""

import os
import re

from harness import until
from harness.browser import expect, wait_for_view
from harness.browser.driver import sign_in_link

from .actions import ActionTest

RECIPIENT = "age15nsf9y4k28p83wth93tf7hafhvfajp45d2mge80ems45gz0c5gys3me64l"


class Overview(ActionTest):
    def test_problems_come_with_a_reason_and_a_link(self) -> None:
        page = self.open("/?problems=all", role="operator")
        problem = page.get_by_role("listitem").filter(has_text="Agent failed").filter(has_text="import")
        expect(problem).to_contain_text("unknown column")
        expect(page.get_by_role("listitem").filter(has_text=self.cluster.candidate)).to_contain_text("Awaiting approval")
        problem.get_by_role("link", name="import").click()
        expect(page).to_have_url(self.cluster.url("/agents/import"))

    def test_each_nearly_full_limit_of_an_agent_is_listed(self) -> None:
        self.cluster.deploy("crowded", keyed=True, keys={"max_keys": 1, "max_bytes": 10})
        self.addCleanup(self.client.api, "DELETE", "agents/crowded")
        self.client.api("PUT", "agents/crowded/state?key=a", {"state": "1234567"})
        problems = self.open("/?problems=all").get_by_role("listitem").filter(has_text="Agent near limit")
        expect(problems).to_contain_text(["1 of 1 keys", "of 10 bytes of state"])

    def test_backups_show_their_age_and_their_failures(self) -> None:
        place = self.cluster.home / "backups"
        place.touch()
        self.cluster.cli("cluster", "settings", f"backups.recipients={RECIPIENT}", f"backups.dir={place}")
        self.addCleanup(self.cluster.cli, "cluster", "settings", "--unset", "backups.recipients")
        page = self.open("/?problems=all")
        row = page.get_by_role("table", name="Backups").get_by_role("row").last
        expect(row).to_contain_text("Failing")
        expect(page.get_by_role("listitem").filter(has_text="Backup failing")).to_contain_text("cannot write to")
        place.unlink()
        page.get_by_role("button", name="Back up now").click()
        self.submit(page, "Back up now", "quorate backup now")
        expect(row).to_contain_text(re.compile(r"Directory on manager \d.*Healthy.*\.backup"))
        expect(row.locator("time")).to_be_visible()

    def test_counts_are_live_and_link_to_their_lists(self) -> None:
        page = self.open(role="viewer")
        expect(page.get_by_role("region", name="Managers")).to_contain_text("3 of 3 healthy")
        expect(page.get_by_role("button", name="Make leader")).to_have_count(0)
        containers = page.get_by_role("region", name="Containers")
        expect(containers).to_contain_text("1 registered")
        self.client.api("POST", "containers", {"name": "db-2"})
        self.addCleanup(self.client.api, "DELETE", "containers/db-2")
        containers.get_by_role("link", name="2 registered").click()
        expect(page.locator("tbody td:first-child")).to_have_text(["db-1", "db-2"])

    def test_the_runners_of_one_machine_count_once(self) -> None:
        def capacities() -> list[dict[str, int]] | None:
            runners = [self.container(name) for name in self.cluster.runners]
            return [one["resources"] for one in runners] if all(one["assessment"] for one in runners) else None

        memory = {one["memory_bytes"] for one in until("all runners are inspected", capacities)}
        machine = self.container("runner-1")["assessment"]["memory_bytes"]
        total = self.client.api("GET", "cluster/summary")["capacity"]
        self.assertTrue(max(memory) <= total["memory_bytes"] <= machine, total)
        if self.container("runner-1")["assessment"]["cpu_limit_millis"] is None:
            cores = len(os.sched_getaffinity(0))
            expect(self.open().get_by_role("region", name="Allocated")).to_contain_text(f"of {cores} core")

    def test_a_quorum_without_a_margin_is_a_warning(self) -> None:
        page = self.open()
        margin = page.get_by_role("region", name="Managers").get_by_text("Quorum survives")
        expect(margin).to_have_class("tone-ok")
        status = self.client.api("GET", "cluster/status")
        alone = status | {"managers": [one for one in status["managers"] if one["leader"]]}
        page.route("**/api/v1/cluster/status*", lambda route: route.fulfill(json=alone))
        expect(margin).to_have_text("Quorum survives no further failure")
        expect(margin).to_have_class("tone-warn")

    def test_charts_can_be_read_with_the_keyboard(self) -> None:
        page = self.open()
        chart = page.get_by_role("img", name=re.compile(r"^Messages\. Sent: latest [\d.]+\/s, highest (?!0\/s)"))
        chart.focus()
        page.keyboard.press("Home")
        first = self.client.api("GET", "cluster/activity")["points"][0]["at"]
        time = page.evaluate("(at) => new Date(at).toLocaleTimeString('en', {hourCycle: 'h23'})", first)
        expect(page.locator("line-chart time")).to_have_text(time)

    def test_the_map_shows_a_change_of_leader(self) -> None:
        # Reads may fail during the election.
        self.expect_status(503)
        old = self.cluster.leader()
        new = old % 3 + 1
        topology = self.open("/topology")
        expect(topology.get_by_role("group", name=f"Manager {old}")).to_contain_text("Leader")
        page = self.open()
        page.get_by_role("row").filter(has_text=f"Manager {new}").get_by_role("button", name="Make leader").click()
        self.submit(page, "Make leader", f"quorate cluster transfer --to {new}")
        expect(topology.get_by_role("group", name=f"Manager {new}")).to_contain_text("Leader")
        expect(topology.get_by_role("log")).to_contain_text(f"Manager {new} took over from manager {old}")

    def test_the_map_shows_a_migration(self) -> None:
        self.cluster.deploy("mover")
        self.addCleanup(self.cluster.cli, "agent", "rm", "mover", "--yes")
        page = self.open("/topology")
        expect(page.get_by_role("group", name="runner-1, Ready")).to_contain_text(re.compile(r"manager \d · [\d.]+ (µs|ms|s)"))
        replica = page.get_by_role("link", name=re.compile(r"^mover\/"))
        source = replica.get_attribute("aria-label").split()[2].rstrip(",")
        target = next(runner for runner in self.cluster.runners if runner != source)
        self.cluster.cli("agent", "migrate", "mover", "--to", target)
        expect(page.get_by_role("link", name=re.compile(rf"^mover\/\d in {target}, Running"))).to_be_visible()
        expect(page.get_by_role("log")).to_contain_text(f"moved from {source} to {target}")

    def test_a_large_cluster_is_grouped(self) -> None:
        for number in range(10, 40):
            self.client.api("POST", "containers", {"name": f"rack-{number}", "labels": {"zone": "d"}})
            self.addCleanup(self.client.api, "DELETE", f"containers/rack-{number}")
        page = self.open("/topology")
        page.get_by_label("Group by").select_option("machine")
        expect(page.get_by_role("group", name="Map").get_by_role("link", name="Unknown machine")).to_be_visible()
        page.get_by_label("Group by").select_option("label")
        page.get_by_label("Label key").fill("zone")
        page.keyboard.press("Enter")
        links = page.get_by_role("group", name="Map").get_by_role("link")
        expect(links).to_have_text(["zone=a", "zone=b", "zone=c", "zone=d", "No label zone"])
        page.get_by_role("link", name="zone=d").press("Enter")
        expect(links).to_have_count(24)
        page.get_by_role("button", name="Next page").click()
        expect(links).to_have_text([f"rack-{number}" for number in range(34, 40)])
        page.get_by_role("link", name="All groups").click()
        page.get_by_role("link", name="No label zone").click()
        expect(links).to_have_text(["db-1", self.cluster.candidate])

    def test_search_opens_objects_and_views(self) -> None:
        page = self.open(role="viewer")
        for text, path in (("shop-wor", "/agents/shop-worker"), ("runner-2", "/containers/runner-2"), ("pools", "/pools")):
            page.keyboard.press("/")
            page.get_by_role("combobox", name="Search").fill(text)
            page.keyboard.press("Enter")
            expect(page).to_have_url(self.cluster.url(path))
        page.keyboard.press("Control+k")
        page.get_by_role("combobox", name="Search").fill("audit")
        expect(page.get_by_text("Nothing has this name or id.")).to_be_visible()

    def test_keys_work_before_the_next_frame(self) -> None:
        page = self.open(role="viewer")
        page.evaluate("() => { window.requestAnimationFrame = () => 0; }")
        page.keyboard.type("/pools")
        search = page.get_by_role("combobox", name="Search")
        expect(search).to_have_value("pools")
        # A closed dialog holds the focus until the browser's next layout, which can come after the next key.
        page.evaluate(
            """() => navigation.addEventListener("currententrychange", async () => {
                await Promise.resolve();
                document.activeElement.dispatchEvent(new KeyboardEvent("keydown", {key: "/", bubbles: true}));
            }, {once: true})"""
        )
        page.get_by_role("option", name="Pools").click()
        expect(search).to_have_value("")

    def test_a_closed_view_is_gone_while_the_next_one_loads(self) -> None:
        page, held = self.new_page(), []
        page.route("**/views/stops/list.js", lambda route: held.append(route))
        page.goto(sign_in_link(self.cluster.endpoints[0], self.cluster.ca, self.cluster.token("operator"), "/agents"))
        wait_for_view(page)
        self.assertEqual(page.get_by_label("Label selector").count(), 1)
        page.get_by_role("link", name="Emergency stop").click()
        self.assertEqual(page.get_by_label("Label selector").count(), 0)
        self.assertEqual(page.get_by_role("main").get_by_role("img", name="Loading").count(), 1)
        # Playwright runs the route's handler only during a call to the page.
        until("the view is requested", lambda: page.title() and held)
        held[0].continue_()
        expect(page.get_by_role("heading", level=1)).to_have_text("Emergency stop")

    def test_lift_the_circuit_breaker(self) -> None:
        page = self.open("/?problems=all", role="operator")
        for runner in self.cluster.runners:
            # The breaker counts machines.
            zone = self.client.api("GET", f"containers/{runner}")["labels"]["zone"]
            label = ("container", "label", runner, "--label", f"zone={zone}")
            self.cluster.cli(*label, "--label", f"quorate.machine={runner}")
            self.addCleanup(self.cluster.cli, *label)
            self.addCleanup(self.cluster.wait_for_container, runner)
            self.addCleanup(self.cluster.start, runner)
        for runner in self.cluster.runners:
            self.cluster.kill(runner)
        page.get_by_role("button", name="Lift").click()
        self.submit(page, "Lift", "quorate cluster breaker lift")
        expect(page.get_by_role("region", name="Containers")).to_contain_text("3 lost")
