"""The views of engines and pools, and every action in them, with a real Docker Engine."""

import re

from harness import docker, until
from harness.browser import expect

from .actions import ActionTest, choose, row


class Engines(ActionTest):
    populated = False
    docker = True
    runners = 1

    def test_add_and_remove_an_engine(self) -> None:
        self.expect_status(400, 404)
        url = f"unix://{self.cluster.home}/missing.sock"
        page = self.open("/engines")
        expect(row(page, "local")).to_contain_text("Connected")
        page.get_by_role("button", name="Add engine").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Name").fill("spare")
        dialog.get_by_label("Address").fill("not an address")
        page.keyboard.press("Enter")
        expect(dialog.get_by_role("alert")).to_contain_text("unix://")
        dialog.get_by_label("Address").fill(url)
        self.submit(page, "Add engine", f"quorate engine add spare {url}")
        expect(row(page, "spare")).to_contain_text("Unreachable")
        choose(page, "Actions for spare", "Remove")
        self.submit(page, "Remove", "quorate engine rm spare")
        expect(row(page, "spare")).to_have_count(0)

    def test_networks_and_events_of_an_engine(self) -> None:
        page = self.open("/engines/local/networks", role="operator")
        expect(page.get_by_role("table", name="Networks")).to_contain_text("bridge")
        expect(page.get_by_role("button", name="Drain", exact=True)).to_be_visible()
        expect(page.get_by_role("button", name="Remove")).to_have_count(0)
        page.get_by_role("navigation", name="Engine").get_by_role("link", name="Events").click()
        expect(page.get_by_role("table")).to_contain_text("Connected")

    def test_the_overview_links_to_all_containers_without_a_runner(self) -> None:
        image = self.cluster.image
        names = [f"{image}-waiting-{number}" for number in range(4)]
        for name in names:
            docker("run", "--detach", "--name", name, "--label", "quorate.enable=true", image, "/bin/sleep", "86400")
            self.addCleanup(docker, "rm", "--force", name)
            self.cluster.wait_for_container(name, "candidate")
        page = self.open("/?problems=all")
        problems = page.get_by_role("listitem").filter(has_text="Awaiting runner")
        problems.get_by_role("link", name=re.compile(r"^\d+ more$")).click()
        expect(page.locator("tbody td:first-child").filter(has_text=f"{image}-waiting")).to_have_text(names)

    def test_life_of_a_pool(self) -> None:
        self.expect_status(404)
        image, label = self.cluster.image, self.cluster.label
        page = self.open("/pools")
        expect(page.get_by_text("No pools yet")).to_be_visible()
        self.assert_command_parses(page.locator(".command code").inner_text())
        page.get_by_role("button", name="Create pool").click()
        dialog = page.get_by_role("dialog")
        form = {"Name": "batch", "Engine": "local", "Image": image, "Minimum": "1", "CPU": "500", "Memory": "256"}
        for name, value in (form | {"Labels": label, "Command": "/bin/sleep\n86400"}).items():
            dialog.get_by_label(name).first.fill(value)
        options = f"--engine local --image {image} --min 1 --max 5 --cpu 500m --memory 256MiB --label {label}"
        self.submit(page, "Create pool", f"quorate pool create batch {options} -- /bin/sleep 86400")
        expect(page.locator("tbody tr")).to_contain_text(["Ready"])
        container = page.locator("tbody td:first-child").inner_text()

        page.get_by_role("button", name="Edit").click()
        dialog.get_by_label("Maximum").fill("2")
        self.submit(page, "Save", "quorate pool update batch --min 1 --max 2")
        page.get_by_role("link", name="Spec").click()
        expect(page.get_by_text("1 to 2, removed after 10m")).to_be_visible()
        expect(page.get_by_text("0.5 cores, 256 MiB")).to_be_visible()

        page.get_by_role("link", name="local", exact=True).click()
        page.get_by_role("button", name="Drain", exact=True).click()
        self.submit(page, "Drain", "quorate container drain --engine local")
        expect(row(page, container)).to_contain_text("Drained")
        page.get_by_role("button", name="Undrain").click()
        self.submit(page, "Undrain", "quorate container undrain --engine local")
        expect(page.get_by_role("table")).not_to_contain_text("Drained")

        self.visit(page, "/pools")
        choose(page, "Actions for batch", "Delete")
        expect(dialog.get_by_role("button", name="Delete")).to_be_disabled()
        dialog.get_by_label("Type batch to confirm").fill("batch")
        self.submit(page, "Delete", "quorate pool rm batch")
        until("the pool is gone", lambda: not self.client.api("GET", "pools")["items"])
        expect(page.get_by_text("No pools yet")).to_be_visible()
