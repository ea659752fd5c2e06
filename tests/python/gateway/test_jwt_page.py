"""The assistant example in Chromium, with users who sign in at nanoidp."""

from harness.browser import DashboardTest, expect
from harness.issuers import Nanoidp

from .gateway_case import configure_gateway, deploy_example, gateway_urls

STATUS_OF = """async ([key, method, isSignedIn]) => {
    const headers = isSignedIn ? { Authorization: `Bearer ${sessionStorage.chatToken}` } : {};
    return (await fetch(key, { method, headers })).status;
}"""


class SignedInAssistant(DashboardTest):
    populated = False
    runners = 2

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # Without a domain, the page stays below its prefix.
        configure_gateway(cls.cluster, 1)
        cls.url = f"{gateway_urls(cls.cluster)[0]}/chat/"
        client = {"client_id": "chat", "token_endpoint_auth_method": "none", "redirect_uris": [cls.url]}
        cls.issuer = Nanoidp(cls.cluster.spare_port(), clients=[client])
        cls.addClassCleanup(cls.issuer.close)
        cls.cluster.cli(*f"sso add chat --issuer {cls.issuer.url} --audience chat --agent chat --key-claim sub".split())
        flags = f"--set expose.auth=token --env OIDC_ISSUER={cls.issuer.url} --env OIDC_CLIENT_ID=chat"
        deploy_example(cls.cluster, "assistant", *flags.split())

    def visit(self, query=""):
        self.problems.allow_host(self.url)
        self.problems.allow_host(self.issuer.url)
        page = self.new_page()
        page.goto(self.url + query)
        return page

    def sign_in(self, page, user):
        """The harness fills in the issuer's form, and the browser follows the resulting redirect."""
        page.route(
            f"{self.issuer.url}/authorize?*",
            lambda route: route.fulfill(status=302, headers={"Location": self.issuer.authorize(route.request.url, user)}),
            times=1,
        )
        page.get_by_role("button", name="Sign in").click()
        expect(page.get_by_role("button", name="Send")).to_be_visible()

    def test_a_user_chats_and_is_refused_the_key_of_another(self):
        page = self.visit()
        turns = page.get_by_role("log").locator("p")
        expect(page.get_by_label("Message")).to_be_hidden()
        self.sign_in(page, "alice")
        self.assertEqual(page.url, self.url)
        page.get_by_label("Message").fill("Remind me in 2 days to rest")
        page.get_by_role("button", name="Send").click()
        expect(turns).to_have_text(["Remind me in 2 days to rest", "I will remind you to rest."])
        expect(page.get_by_role("button", name="Send")).to_be_visible()
        self.assertEqual(page.evaluate(STATUS_OF, ["alice", "GET", True]), 200)
        self.assert_accessible(page)

        with page.expect_event("load"):
            page.get_by_role("button", name="Sign out").click()
        self.sign_in(page, "bob")
        expect(turns).to_have_count(0)
        self.expect_status(401, 403)
        for method in ("GET", "POST", "DELETE"):
            self.assertEqual([page.evaluate(STATUS_OF, ["alice", method, one]) for one in (True, False)], [403, 401])

    def test_an_expired_token_leads_back_to_the_sign_in(self):
        self.expect_status(401)
        page = self.visit()
        page.evaluate("token => { sessionStorage.chatToken = token; }", self.issuer.jwt(aud="chat", sub="mallory", exp=1))
        page.reload()
        expect(page.get_by_role("status")).to_contain_text("expired")
        self.sign_in(page, "mallory")

    def test_a_code_that_the_page_did_not_ask_for_is_not_used(self):
        page = self.visit("?code=1&state=2")
        expect(page.get_by_role("status")).to_contain_text("not started on this page")
        expect(page.get_by_role("button", name="Sign in")).to_be_visible()
