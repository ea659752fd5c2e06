"""The website example in Chromium, and what the dashboard shows of it."""

from harness.browser import DashboardTest, expect

from .gateway_case import configure_gateway, deploy_example, gateway_urls


class Browser(DashboardTest):
    populated = False
    runners = 2

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.urls = gateway_urls(cls.cluster)
        # Without a domain, these serve pages below a path.
        for manager in (2, 3):
            configure_gateway(cls.cluster, manager)
        deploy_example(cls.cluster, "website")

    def test_a_login_works_below_a_path_and_on_a_host_of_its_own(self):
        bases = [f"{url}/website" for url in self.urls[1:]] + [self.urls[0].replace("127.0.0.1", "website.localhost")]
        for base in bases:
            self.problems.allow_host(base)
            page = self.new_page()
            page.goto(base)
            expect(page).to_have_url(f"{base}/login")
            page.get_by_label("Name").fill("Ada L")
            page.get_by_role("button", name="Sign in").click()
            expect(page.get_by_role("heading")).to_have_text("Hello, Ada L!")
            expect(page.locator("#live")).to_have_text("Ada L is online.")
            expect(page).to_have_url(f"{base}/")
            self.assertEqual([cookie["path"] for cookie in page.context.cookies()], ["/" if "localhost" in base else "/website"])
            page.get_by_role("button", name="Sign out").click()
            expect(page).to_have_url(f"{base}/login")

    def test_the_dashboard_shows_the_url_and_the_calls(self):
        url = f"{self.urls[0]}/website/"
        self.new_page().request.get(url)
        page = self.open("/gateway", role="viewer")
        expect(page.get_by_role("row", name="website")).to_contain_text(url)
        self.assert_accessible(page)
        page.get_by_role("link", name="website", exact=True).click()
        expect(page.locator(".key-values").get_by_role("link", name=url)).to_be_visible()
        calls = self.client.api("GET", "gateway/agents/website")["calls"]["count"]
        self.assertGreater(calls, 0)
        expect(page.locator(".stat", has_text="Calls").locator(".stat-value")).to_have_text(str(calls))
        self.assert_accessible(page)
        page = self.open("/", role="viewer")
        expect(page.locator(".card", has_text="Gateway calls per minute")).to_contain_text("website")
        self.assert_accessible(page)

    def test_the_dashboard_shows_refused_signatures(self):
        self.client.put_secret("key", "right")
        self.cluster.deploy("hook", expose={"protocol": "webhook", "auth": "none", "signature": {"secret": "key"}})
        self.assertEqual(self.new_page().request.post(f"{self.urls[1]}/hook").status, 401)
        page = self.open("/agents/hook/gateway", role="viewer")
        expect(page.locator(".stat", has_text="Refused signatures").locator(".stat-value")).to_have_text("1")

    def test_an_admin_creates_a_caller_token(self):
        page = self.open("/gateway")
        page.get_by_role("button", name="New caller token").click()
        page.get_by_label("Name").fill("site")
        page.get_by_role("textbox", name="Agents").fill("website, shop-*")
        self.assert_command_parses(page.locator("dialog .command code").inner_text())
        page.get_by_role("button", name="Create").click()
        expect(page.locator(".new-token")).to_contain_text("qat_")
        (token,) = (token for token in self.client.api("GET", "tokens")["items"] if token["name"] == "site")
        self.assertEqual(token["scope"], {"agents": ["website", "shop-*"], "rate": 1000})
        expect(self.open("/gateway", role="operator").get_by_role("button", name="New caller token")).to_have_count(0)
