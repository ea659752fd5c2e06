"""Starting, sharing and ending a session."""

import json
import re

from harness import until
from harness.browser import DashboardTest, Page, expect, wait_for_view
from harness.browser.driver import sign_in_call

from quorate import Client, QuorateError


class SignIn(DashboardTest):
    populated = False
    runners = 0

    def assert_signed_in(self, page: Page, role: str) -> None:
        wait_for_view(page)
        expect(page.get_by_text(f"Role: {role}")).to_be_visible()

    def assert_signed_out(self, page: Page, message: str | None = None) -> None:
        expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        if message:
            expect(page.get_by_role("alert")).to_contain_text(message)
        expect(page.get_by_role("navigation")).to_have_count(0)
        self.assertEqual(page.evaluate("sessionStorage.length"), 0)

    def paste(self, page: Page, token: str) -> None:
        page.get_by_label("API token").fill(token)
        page.get_by_role("button", name="Sign in").click()

    def test_the_link_of_the_dashboard_command_works_once(self) -> None:
        link = self.start_relay(self.cluster.token("operator"))
        page = self.new_page()
        page.goto(link)
        self.assert_signed_in(page, "operator")
        self.assertEqual(page.url, link.partition("#")[0])
        self.assertEqual(page.context.cookies(), [])

        self.expect_status(401)
        second = self.new_page()
        second.goto(link)
        self.assert_signed_out(second, "already used")

    def test_the_direct_link_opens_a_manager(self) -> None:
        link = self.cluster.cli("dashboard", "--no-open", "--direct").strip()
        self.assertIn(link.partition("/ui/")[0], self.cluster.endpoints)
        page = self.new_page()
        page.goto(link)
        self.assert_signed_in(page, "admin")

    def test_the_link_that_dev_prints_works(self) -> None:
        link = until("dev prints a link", lambda: re.search(r"dashboard: (http://\S+)", self.cluster.dev_log()))[1]
        self.problems.allow_host(link)
        page = self.new_page()
        page.goto(link)
        self.assert_signed_in(page, "admin")

    def test_a_pasted_token_opens_the_requested_view_and_is_not_stored(self) -> None:
        token = self.cluster.token("viewer")
        page = self.new_page()
        page.goto(self.cluster.url("/configs"))
        self.assert_signed_out(page)
        self.assert_accessible(page)

        self.expect_status(401)
        self.paste(page, "two words")
        self.assert_signed_out(page, "This is not an API token")
        self.paste(page, token[:-4] + ("aaaa" if token[-4:] != "aaaa" else "bbbb"))
        expect(page.get_by_role("alert")).not_to_contain_text("This is not an API token")
        self.assert_signed_out(page, "token")

        self.paste(page, f" {token} ")
        self.assert_signed_in(page, "viewer")
        expect(page.get_by_role("heading", level=1)).to_have_text("Configs")
        stored = page.evaluate("JSON.stringify([{ ...sessionStorage }, { ...localStorage }])")
        self.assertIn("qbt_", stored)
        self.assertNotIn(token, stored)
        self.assertEqual(page.context.cookies(), [])

    def test_a_session_survives_a_reload_reaches_a_new_tab_and_ends_in_all_tabs(self) -> None:
        page = self.open("/configs", role="operator")
        page.reload()
        self.assert_signed_in(page, "operator")
        tab = page.context.new_page()
        tab.goto(self.cluster.url("/secrets"))
        self.assert_signed_in(tab, "operator")
        expect(tab.get_by_role("heading", level=1)).to_have_text("Secrets")

        tab.get_by_role("button", name="Sign out").click()
        self.assert_signed_out(tab)
        self.assert_signed_out(page)
        page.reload()
        self.assert_signed_out(page)

    def test_an_expired_browser_token_leads_back_to_the_same_view(self) -> None:
        self.expect_status(401)
        access = (self.cluster.endpoints[0], self.cluster.ca, self.cluster.token("viewer"))
        identity = sign_in_call(*access, "tokens", {"expires_in_seconds": 1})
        until("the token has expired", lambda: self.status_with(identity["token"]) == "token_expired")
        # This is the state of a tab after the computer has slept through the renewal.
        page = self.new_page()
        page.goto(self.cluster.url("/configs"))
        self.assert_signed_out(page)
        page.evaluate("(identity) => sessionStorage.setItem('quorate.session', identity)", json.dumps(identity))
        page.reload()
        self.assert_signed_out(page, "has expired")
        self.paste(page, self.cluster.token("viewer"))
        self.assert_signed_in(page, "viewer")
        expect(page.get_by_role("heading", level=1)).to_have_text("Configs")

    def test_an_open_page_renews_its_token(self) -> None:
        page = self.new_page()
        page.clock.install()
        page.goto(self.cluster.url("/configs"))
        self.paste(page, self.cluster.token("viewer"))
        self.assert_signed_in(page, "viewer")
        # Skipping time also fires the timeouts of requests in progress, so the page may move to another manager.
        with page.expect_response(lambda response: response.url.endswith("/sign-in/tokens") and response.ok) as renewal:
            page.clock.fast_forward("45:00")
        token = renewal.value.json()["token"]
        until("the new token is stored", lambda: token in page.evaluate("sessionStorage.getItem('quorate.session')"))
        self.assert_signed_in(page, "viewer")

    def test_revoking_the_token_ends_an_open_session(self) -> None:
        self.expect_status(401)
        self.client.put_config("visible", "value")
        page = self.open("/configs", token=self.cluster.create_token("leaver", "operator"))
        expect(page.get_by_role("link", name="visible")).to_be_visible()
        self.cluster.cli("token", "revoke", "leaver", "--yes")
        self.assert_signed_out(page, "no longer valid")
        expect(page.get_by_role("link", name="visible")).to_have_count(0)

    def test_the_expiry_of_the_api_token_ends_an_open_session(self) -> None:
        self.expect_status(401)
        page = self.new_page()
        page.goto(self.cluster.url("/configs"))
        self.assert_signed_out(page)
        self.paste(page, self.cluster.create_token("brief", "viewer", expires="10s"))
        # A slow machine may refuse the token at once, which also has to be explained.
        expect(page.get_by_role("alert").filter(has_text="expired")).to_be_visible()
        self.assert_signed_out(page, "expired")

    def status_with(self, token: str) -> str:
        """Returns `ok`, or the error code of a request with this token."""
        with Client(self.cluster.endpoints, token=token, ca=self.cluster.ca) as client:
            try:
                client.api("GET", "sign-in")
            except QuorateError as error:
                return error.code
        return "ok"
