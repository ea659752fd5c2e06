"""Steps that the tests of actions share."""

from typing import Any

from harness.browser import DashboardTest, Locator, Page, expect


def row(page: Page, name: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_role("link", name=name, exact=True))


def choose(page: Page, menu: str, item: str) -> None:
    page.get_by_role("button", name=menu, exact=True).click()
    page.get_by_role("menuitem", name=item, exact=True).click()


class ActionTest(DashboardTest):
    def submit(self, page: Page, button: str, command: str) -> None:
        """Checks the command line of the open dialog, submits it, and waits until it has closed."""
        dialog = page.get_by_role("dialog")
        expect(dialog.locator(".command code")).to_have_text(command)
        self.assert_command_parses(command)
        dialog.get_by_role("button", name=button, exact=True).click()
        expect(dialog).to_have_count(0)

    def container(self, name: str) -> dict[str, Any]:
        return self.client.api("GET", f"containers/{name}")
