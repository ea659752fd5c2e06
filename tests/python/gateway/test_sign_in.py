"""Browsers that sign in at nanoidp to reach a private agent, and the steps of that sign-in."""

from urllib.parse import parse_qsl, urlencode, urlsplit

from harness import TOOLS, until
from harness.browser import expect

from .browser_case import OPEN_SOCKET, SESSION, SIGN_IN, SOCKET_IS_CLOSED, STATUS_OF, BrowserTest, cookie_of, post_form, report_of
from .gateway_case import MANAGERS


def query_of(url):
    return dict(parse_qsl(urlsplit(url).query))


def with_query(url, **changes):
    return urlsplit(url)._replace(query=urlencode(query_of(url) | changes)).geturl()


def altered(text):
    return text[:20] + ("B" if text[20] == "A" else "A") + text[21:]


class SignIn(BrowserTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.start_issuer(*cls.urls)
        for name in ("wiki", "wiki-old", "blog"):
            cls.deploy_pages(name)
        cls.add_rule("staff", "--claim groups=shop --agent wiki* --agent lab")

    def begin(self, agent="wiki", manager=1):
        """Returns the issuer's link, and the cookie that binds the attempt to this client."""
        reply = self.visit(f"{self.origin(agent)}/a?b=1", manager=manager)
        self.assertEqual(reply.status, 303, reply.body)
        return reply.headers["Location"], cookie_of(reply)

    def ticket(self, link, user="alice", manager=1):
        """Returns the URL on the agent's host to which the callback redirects."""
        reply = self.visit(self.issuer.authorize(link, user), manager=manager)
        self.assertEqual(reply.status, 303, reply.body)
        return reply.headers["Location"]

    def assert_refused(self, reply):
        self.assertEqual((reply.status, reply.headers["Set-Cookie"], reply.headers["Location"]), (403, None, None), reply.body)

    def test_a_page_leads_to_the_issuer_and_back_and_the_agent_learns_only_the_user(self):
        url = f"{self.origin('wiki')}/a%2Fb/c?d=1&e=%C3%A9"
        page, status = self.sign_in(url)
        self.assertEqual((status, page.url), (200, url))
        self.assertEqual(report_of(page)["path"], "/a%2Fb/c?d=1&e=%C3%A9")
        self.assertEqual(page.evaluate("document.cookie"), "")
        for report in (report_of(page), page.evaluate(OPEN_SOCKET, url)):
            headers = report["headers"]
            self.assertEqual(headers["quorate-caller"], f"jwt:{self.issuer.url}#alice")
            self.assertEqual(headers["quorate-caller-name"], "alice@example.org")
            self.assertEqual({"cookie", "authorization"} & set(headers), set())
            self.assertNotRegex(headers.get("referer", ""), "ticket|code")
        (cookie,) = (one for one in page.context.cookies() if one["name"] == SESSION)
        self.assertEqual((cookie["domain"], cookie["httpOnly"], cookie["sameSite"]), ("wiki.localhost", True, "Lax"))

    def test_a_form_of_the_agent_works_whatever_its_referrer_policy(self):
        page, _ = self.sign_in(f"{self.origin('wiki')}/")
        for policy in ("same-origin", "no-referrer"):
            with self.subTest(policy):
                page.goto(f"{self.origin('wiki')}/?Referrer-Policy={policy}")
                self.assertEqual(post_form(page, "/save"), 200)

    def test_jupyterlab_with_its_own_token_runs_a_cell(self):
        python, home = TOOLS / "jupyter/bin/python", self.cluster.home / "lab"
        self.assertTrue(python.exists(), f"{python} is missing: run `make tools`")
        home.mkdir()
        flags = "--allow-root --no-browser --ServerApp.allow_remote_access=True --IdentityProvider.token=its-own"
        # These would contact the internet.
        offline = "--LabApp.news_url=None --LabApp.extension_manager=readonly"
        offline += " --LabApp.check_for_updates_class=jupyterlab.NeverCheckForUpdate"
        line = f'exec {python} -m jupyterlab --ip 127.0.0.1 --port "$PORT" --notebook-dir {home} {flags} {offline}'
        self.cluster.deploy("lab", command="sh", args=["-c", line], env={"HOME": str(home)}, expose={})
        self.addCleanup(self.cluster.cli, "agent", "stop", "lab")
        # The program's token does not open the gateway, and the gateway's session does not open the program.
        headers = {"Host": "lab.localhost", "Authorization": "token its-own"}
        self.assertEqual(self.call("/api/contents", headers=headers, token=None).status, 401)
        page, _ = self.sign_in(f"{self.origin('lab')}/lab")
        self.assertEqual(page.evaluate(STATUS_OF, "/api/contents"), 403)
        page.locator("#password_input").fill("its-own")
        page.locator("#login_submit").click()
        with page.expect_websocket(lambda socket: "/api/kernels/" in socket.url):
            page.locator('.jp-LauncherCard[data-category="Notebook"]').click()
        expect(page.locator('.jp-Notebook-ExecutionIndicator[data-status="idle"]')).to_be_visible()
        cell = page.locator(".jp-Notebook .jp-Cell .cm-content").first
        cell.fill("print(6 * 7)")
        cell.press("Shift+Enter")
        expect(page.locator(".jp-OutputArea-output")).to_have_text("42")

    def test_a_user_whom_no_rule_accepts_is_refused(self):
        self.add_rule("guests", "--claim groups=guests --agent lobby")
        page, status = self.sign_in(f"{self.origin('wiki')}/", "mallory")
        self.assertEqual((status, page.evaluate("document.body.innerText").count("mallory")), (403, 1))
        self.assertNotIn(SESSION, [cookie["name"] for cookie in page.context.cookies()])
        self.cluster.cli("sso", "rm", "guests")
        link, cookie = self.begin()
        self.assert_refused(self.visit(self.ticket(link, "mallory"), cookie))

    def test_deleting_the_rule_ends_the_session_and_its_websocket(self):
        rule = "--claim groups=blog --agent blog"
        self.add_rule("writers", rule)
        page, _ = self.sign_in(f"{self.origin('blog')}/", "bob")
        self.assertEqual(page.evaluate(OPEN_SOCKET, page.url)["agent"], "blog")
        self.cluster.cli("sso", "rm", "writers")
        page.wait_for_function(SOCKET_IS_CLOSED)
        self.assertEqual(page.evaluate(STATUS_OF, "/"), 401)
        self.add_rule("writers", rule)
        self.addCleanup(self.cluster.cli, "sso", "rm", "writers")
        self.assertEqual(page.evaluate(STATUS_OF, "/"), 401)

    def test_a_session_ends_after_the_lifetime_of_its_rule(self):
        self.add_rule("brief", "--claim groups=blog --agent blog --expires 2s")
        self.addCleanup(self.cluster.cli, "sso", "rm", "brief")
        link, cookie = self.begin("blog")
        reply = self.visit(self.ticket(link, "bob"), cookie)
        self.assertRegex(reply.headers["Set-Cookie"], "; Max-Age=[012];")
        until("a copy of the cookie is refused", lambda: self.fetch("blog", cookie_of(reply)).status == 401)

    def test_the_user_can_sign_out_but_no_other_site_can_do_it(self):
        page, _ = self.sign_in(f"{self.origin('wiki')}/")
        other_tab = page.context.new_page()
        other_tab.goto(f"{self.issuer.url}/.well-known/openid-configuration")
        with other_tab.expect_navigation():
            other_tab.evaluate("url => { location = url; }", f"{self.origin('wiki')}/_quorate/sign-out")
        self.assertEqual(page.evaluate(STATUS_OF, "/"), 200)
        other_tab.goto(f"{self.origin('wiki')}/_quorate/sign-out")
        expect(other_tab.locator("body")).to_contain_text("signed out")
        self.assertEqual(page.evaluate(STATUS_OF, "/"), 401)

    def test_any_manager_serves_any_step(self):
        for first, second, third in ((1, 2, 3), (2, 3, 1), (3, 1, 2)):
            link, cookie = self.begin(manager=first)
            reply = self.visit(self.ticket(link, manager=second), cookie, manager=third)
            self.assertEqual((reply.status, urlsplit(reply.headers["Location"])[2:4]), (303, ("/a", "b=1")))
            self.assertEqual([self.fetch("wiki", cookie_of(reply), manager=one).status for one in MANAGERS], [200] * 3)

    def test_two_tabs_can_sign_in_at_once(self):
        first, cookie = self.begin()
        again = self.visit(f"{self.origin('wiki')}/second", cookie)
        for link, path in ((first, "/a"), (again.headers["Location"], "/second")):
            self.assertEqual(urlsplit(self.visit(self.ticket(link), cookie_of(again)).headers["Location"]).path, path)

    def test_only_pages_are_redirected_and_that_reveals_no_agent(self):
        self.assertEqual(self.fetch("wiki", "").status, 401)
        self.assertEqual(self.visit(f"{self.origin('blog')}/").status, 401)
        self.assertEqual(self.visit(f"{self.origin('wiki')}/", headers={"Authorization": f"Bearer {self.token}"}).status, 200)
        link, cookie = self.begin("wiki-missing")
        self.assertEqual(query_of(link)["code_challenge_method"], "S256")
        self.assert_refused(self.visit(self.ticket(link), cookie))

    def test_a_path_cannot_lead_to_another_host_after_the_sign_in(self):
        start = self.visit(f"{self.origin('wiki')}//other.localhost/")
        reply = self.visit(self.ticket(start.headers["Location"]), cookie_of(start))
        self.assertEqual(reply.headers["Location"], f"{self.origin('wiki')}//other.localhost/")

    def test_a_session_is_valid_only_for_its_agent_although_its_rule_covers_others(self):
        link, cookie = self.begin()
        session = cookie_of(self.visit(self.ticket(link), cookie))
        self.assertEqual([self.fetch(agent, session).status for agent in ("wiki", "wiki-old")], [200, 401])

    def test_the_callback_refuses_a_forged_state_and_another_issuer(self):
        link, cookie = self.begin()
        callback = self.issuer.authorize(link, "alice")
        state, ticket = query_of(link)["state"], query_of(self.visit(callback).headers["Location"])["ticket"]
        for forged in ("", "forged", altered(state), state[:-4], ticket):
            self.assert_refused(self.visit(with_query(callback, state=forged)))
        self.assert_refused(self.visit(with_query(callback, iss="http://other.localhost")))
        for forged in ("", altered(ticket), state):
            self.assert_refused(self.visit(f"{self.origin('wiki')}/_quorate/sign-in?ticket={forged}", cookie))

    def test_a_code_is_useless_with_the_state_of_another_attempt(self):
        for agent in ("wiki", "wiki-old"):
            (victim, _), (own, cookie) = self.begin(), self.begin(agent)
            callback = with_query(self.issuer.authorize(victim, "alice"), state=query_of(own)["state"])
            self.assert_refused(self.visit(self.visit(callback).headers["Location"], cookie))

    def test_a_ticket_works_once_in_its_own_browser_and_on_its_own_host(self):
        (link, cookie), (_, other_browser) = self.begin(), self.begin()
        ticket = self.ticket(link)
        self.assertTrue(ticket.startswith(f"{self.origin('wiki')}/_quorate/sign-in?"), ticket)
        self.assert_refused(self.visit(ticket))
        self.assert_refused(self.visit(ticket, other_browser))
        self.assert_refused(self.visit(ticket.replace("//wiki.", "//wiki-old."), cookie))
        self.assertEqual(self.visit(ticket, cookie).status, 303)
        for manager in MANAGERS:
            self.assert_refused(self.visit(ticket, cookie, manager=manager))

    def test_no_response_of_the_callback_shows_its_url_to_a_script(self):
        link, _ = self.begin()
        callback = self.issuer.authorize(link, "alice")
        self.addCleanup(self.configure, 3, domain=self.domain)
        self.configure(3, max_rate=1)

        def over_the_rate():
            reply = self.visit(callback, manager=3)
            return reply if reply.status == 429 else None

        for reply in (self.visit(callback), self.visit(with_query(callback, state="")), until("it is refused", over_the_rate)):
            self.assertIn("sandbox", reply.headers.get("Content-Security-Policy", ""), reply.status)


class SignInWithTls(BrowserTest):
    """Browsers let a host set cookies for its siblings below `apps.localhost`, but not below `localhost`."""

    scheme = "https"
    domain = "apps.localhost"

    def test_the_cookies_are_secure_and_no_sibling_can_set_them(self):
        gateway = f"https://{self.domain}:{urlsplit(self.urls[0]).port}"
        self.configure(1, plain=False, domain=self.domain, url=gateway)
        self.start_issuer(gateway)
        self.deploy_pages("wiki")
        self.deploy_pages("sibling", auth="none")
        self.add_rule("staff", "--claim groups=shop --agent wiki")
        page, status = self.sign_in(f"{gateway}/wiki/a?b=1")
        self.assertEqual((status, page.url), (200, f"{self.origin('wiki')}/a?b=1"))
        self.assertNotIn("cookie", page.evaluate(OPEN_SOCKET, page.url)["headers"])
        cookies = {one["name"]: one for one in page.context.cookies(page.url)}
        self.assertEqual(
            {name: (one["secure"], one["httpOnly"]) for name, one in cookies.items()},
            {f"__Host-{name}": (True, True) for name in (SESSION, SIGN_IN)},
        )

        # The sibling's owner has a session, and tries to give it to a visitor.
        visitor = self.new_page()
        visitor.goto(self.origin("sibling"))
        for name in ("plain", SESSION, f"__Host-{SESSION}"):
            cookie = f"{name}={cookies[f'__Host-{SESSION}']['value']}; Domain={self.domain}; Path=/; Secure"
            visitor.evaluate("cookie => { document.cookie = cookie; }", cookie)
        self.assertIn("plain", [one["name"] for one in visitor.context.cookies(page.url)])
        visitor.goto(page.url)
        self.assertTrue(visitor.url.startswith(self.issuer.url), visitor.url)
