"""The views of containers and discovery, and every action in them."""

import re
import socket
import ssl
import urllib.request
from typing import Any

from harness.browser import expect

from .actions import ActionTest, choose, row


class Containers(ActionTest):
    def test_filter_and_sort_are_kept_in_the_url(self) -> None:
        page = self.open("/containers")
        names = page.locator("tbody td:first-child")
        page.get_by_label("Filter by name").fill("runner")
        page.get_by_role("button", name="Name").click()
        expect(names).to_have_text(["runner-3", "runner-2", "runner-1"])
        page.reload()
        expect(names).to_have_text(["runner-3", "runner-2", "runner-1"])
        page.get_by_label("Label selector").fill("zone=b")
        page.keyboard.press("Enter")
        expect(names).to_have_text(["runner-2"])
        page.get_by_label("Filter by name").fill("nothing")
        page.get_by_role("link", name="Clear filters").click()
        page.get_by_role("button", name=re.compile("^Registered")).click()
        expect(names).to_have_text(["db-1"])
        page.go_back()
        expect(row(page, "runner-1")).to_be_visible()

    def test_pages_and_a_refresh_keeps_focus_and_typed_text(self) -> None:
        def register(name: str) -> None:
            self.client.api("POST", "containers", {"name": name})
            self.addCleanup(self.client.api, "DELETE", f"containers/{name}")

        for number in range(10, 62):
            register(f"spare-{number}")
        page = self.open("/containers?q=spare")
        expect(page.locator("tbody tr")).to_have_count(50)
        page.get_by_role("button", name="Next page").click()
        expect(page.locator("tbody td:first-child")).to_have_text(["spare-60", "spare-61"])
        selector = page.get_by_label("Label selector")
        selector.press_sequentially("zone=")
        register("spare-62")
        expect(page.get_by_text("53 of 53")).to_be_visible()
        expect(selector).to_be_focused()
        expect(selector).to_have_value("zone=")

    def test_detail_shows_resources_capabilities_agents_and_events(self) -> None:
        page = self.open("/containers/runner-1", role="viewer")
        expect(page.get_by_role("meter", name="Memory allocated")).to_have_attribute("aria-valuetext", re.compile("^1 GiB of "))
        expect(page.get_by_role("img", name=re.compile(r"^Memory used\. Used: latest \d"))).to_be_visible()
        expect(page.get_by_text(self.container("runner-1")["assessment"]["kernel"])).to_be_visible()
        expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)
        tabs = page.get_by_role("navigation", name="Container")
        tabs.get_by_role("link", name="Agents").click()
        expect(page.get_by_role("row").filter(has_text="web/")).to_contain_text("Running")
        expect(tabs.get_by_role("link", name="Agents")).to_be_focused()
        tabs.get_by_role("link", name="Events").click()
        expect(page.get_by_role("table")).to_contain_text("the runner is connected")

    def test_cordon_and_uncordon(self) -> None:
        page = self.open("/containers", role="operator")
        choose(page, "Actions for runner-2", "Cordon")
        page.get_by_label("Reason").fill("Bob's $HOME")
        self.submit(page, "Cordon", "quorate container cordon runner-2 --reason 'Bob'\\''s $HOME'")
        expect(row(page, "runner-2")).to_contain_text("Cordoned")
        self.assertEqual(self.container("runner-2")["cordoned"], "Bob's $HOME")
        choose(page, "Actions for runner-2", "Uncordon")
        self.submit(page, "Uncordon", "quorate container uncordon runner-2")
        expect(row(page, "runner-2")).not_to_contain_text("Cordoned")
        self.assertIsNone(self.container("runner-2")["cordoned"])

    def test_drain_shows_its_progress_and_undrain(self) -> None:
        # It fits nowhere else, so it holds up the drain.
        self.cluster.deploy("pinned", constraints="zone=c")
        page = self.open("/containers/runner-3", role="operator")
        page.get_by_role("button", name="Drain", exact=True).click()
        page.get_by_label("Deadline in minutes").fill("30")
        page.get_by_label("At the deadline").select_option("abort")
        self.submit(page, "Drain", "quorate container drain runner-3 --deadline 30m --on-deadline abort")
        expect(page.get_by_role("progressbar", name="Drain")).to_have_attribute(
            "aria-valuetext", re.compile(r"^\d+ replicas? left")
        )
        self.assertEqual(self.container("runner-3")["drain"]["on_deadline"], "abort")
        self.cluster.cli("agent", "rm", "pinned", "--yes")
        expect(page.get_by_text("The container has no replicas")).to_be_visible()
        page.get_by_role("button", name="Undrain").click()
        self.submit(page, "Undrain", "quorate container undrain runner-3")
        self.assertIsNone(self.container("runner-3")["drain"])

    def test_register_label_and_remove(self) -> None:
        self.expect_status(412, 404)
        page = self.open("/containers", role="operator")
        page.get_by_role("button", name="Register", exact=True).click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Name").fill("cache-1")
        dialog.get_by_label("Labels").fill("rack")
        dialog.get_by_role("button", name="Register").click()
        expect(dialog.get_by_role("alert")).to_contain_text('"rack" is not a label')
        dialog.get_by_label("Labels").fill("rack=1")
        self.submit(page, "Register", "quorate container register cache-1 --label rack=1")

        page.get_by_role("link", name="cache-1").click()
        choose(page, "More actions", "Edit labels")
        expect(dialog.get_by_label("Labels")).to_have_value("rack=1")
        self.cluster.cli("container", "label", "cache-1", "--label", "rack=2")
        dialog.get_by_role("button", name="Save").click()
        expect(dialog.get_by_role("alert")).to_contain_text("has changed since you opened it")
        page.keyboard.press("Escape")
        expect(page.get_by_text("rack=2")).to_be_visible()
        choose(page, "More actions", "Edit labels")
        dialog.get_by_label("Labels").fill("rack=3\ndisk=ssd")
        self.submit(page, "Save", "quorate container label cache-1 --label rack=3 --label disk=ssd")
        self.assertEqual(self.container("cache-1")["labels"], {"rack": "3", "disk": "ssd"})

        choose(page, "More actions", "Remove")
        expect(dialog.get_by_role("button", name="Cancel")).to_be_focused()
        self.submit(page, "Remove", "quorate container rm cache-1")
        expect(page.get_by_role("heading", level=1)).to_have_text("Containers")
        self.assertNotIn("cache-1", self.cluster.cli("container", "ls", "--quiet"))

    def test_a_write_without_a_response_is_unknown_and_takes_effect_once(self) -> None:
        self.expect_connection_errors()
        page = self.open("/containers", role="operator")
        self.addCleanup(self.client.api, "DELETE", "containers/once")

        def lose_response(route: Any) -> None:
            sent = route.request
            request = urllib.request.Request(sent.url, sent.post_data_buffer, sent.headers)
            https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.cluster.ca))
            urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request).close()
            route.abort()

        page.route("**/api/v1/containers", lose_response, times=1)
        page.get_by_role("button", name="Register", exact=True).click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Name").fill("once")
        page.keyboard.press("Enter")
        expect(dialog.get_by_role("alert")).to_contain_text("The outcome is unknown")
        # With a new key, the manager would answer that the container already exists.
        self.submit(page, "Register", "quorate container register once")

    def test_scan_and_approve(self) -> None:
        port = self.cluster.start_unjoined_runner("kiosk")
        page = self.open("/containers", role="operator")
        page.get_by_role("button", name="Scan network").click()
        page.get_by_label("Networks").fill("127.0.0.1/32")
        page.get_by_label("Ports").fill(str(port))
        self.submit(page, "Start scan", f"quorate discovery scan 127.0.0.1/32 --port {port}")
        expect(page.get_by_role("row").filter(has_text=f"port {port}")).to_contain_text("Done")
        candidate = page.get_by_role("row").filter(has_text="kiosk")
        name = candidate.get_by_role("link").inner_text()
        found = self.container(name)
        candidate.get_by_role("button", name="Approve").click()
        self.submit(page, "Approve", f"quorate container approve {name} --fingerprint {found['fingerprint']}")
        self.cluster.wait_for_container(found["id"])
        expect(candidate).to_have_count(0)
        self.cluster.cli("container", "cordon", found["id"])

    def test_cancel_scan(self) -> None:
        # One silent listener has this port on every loopback address, so the scan would take minutes.
        listener = self.enterContext(socket.socket())
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        listener.listen()
        port = str(listener.getsockname()[1])
        scan = self.cluster.cli("discovery", "scan", "127.1.0.0/16", "--port", port, "--no-wait", "--quiet").strip()
        page = self.open("/discovery", role="operator")
        page.get_by_role("button", name="Cancel scan").click()
        self.submit(page, "Cancel scan", f"quorate discovery cancel {scan}")
        expect(page.get_by_role("row").filter(has_text="127.1.0.0/16")).to_contain_text("Cancelled")

    def test_a_missing_container_says_so(self) -> None:
        self.expect_status(404)
        page = self.open("/containers/nowhere")
        expect(page.get_by_role("heading", level=1)).to_have_text("nowhere")
        expect(page.get_by_text("Not found", exact=True)).to_be_visible()
