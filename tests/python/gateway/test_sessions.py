"""The cookie that a browser gets for a token, and the pages and agents that cannot use it."""

import ssl
from contextlib import closing
from http.client import HTTPSConnection
from urllib.parse import urlencode, urlsplit

from harness import PATIENCE, until

from .browser_case import (
    OPEN_SOCKET,
    SESSION,
    SIGN_IN,
    SOCKET_IS_CLOSED,
    STATUS_OF,
    BrowserTest,
    basic,
    cookie_of,
    post_form,
    report_of,
)
from .gateway_case import MANAGERS

# Each makes a page send a request with the browser's cookies, and ends when the browser has the answer.
LOAD = """url => new Promise((resolve) => {
    document.body.append(Object.assign(document.createElement("%s"), { src: url, onload: resolve, onerror: resolve }));
}).then(() => {})"""
REQUESTS = {
    "read": "url => fetch(url, { credentials: 'include' }).then(() => {}, () => {})",
    "opaque": "url => fetch(url, { credentials: 'include', mode: 'no-cors' }).then(() => {}, () => {})",
    "post": "url => fetch(url, { credentials: 'include', mode: 'no-cors', method: 'POST' }).then(() => {}, () => {})",
    "image.svg": LOAD % "img",
    "script": LOAD % "script",
    "frame": LOAD % "iframe",
    "socket": OPEN_SOCKET,
}


class Sessions(BrowserTest):
    # Hosts below it are one site, as below a real domain, so `SameSite` does not separate them.
    domain = "apps.localhost"

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for manager in MANAGERS:
            cls.configure(manager, domain=cls.domain)
        cls.deploy_pages("wiki")
        cls.deploy_pages("bank")
        cls.deploy_pages("sibling", auth="none")

    def session(self, agent="wiki", token=None):
        reply = self.visit(f"{self.origin(agent)}/", headers=basic(token or self.token))
        self.assertEqual(reply.status, 200, reply.body)
        return cookie_of(reply)

    def signed_in_page(self, token=None):
        """A page of `wiki` in a browser that has sent the token once, and does not remember it."""
        page = self.new_page()
        page.set_extra_http_headers(basic(token or self.token))
        page.goto(self.origin("wiki"))
        page.set_extra_http_headers({})
        return page

    def test_after_the_password_prompt_the_pages_own_authorization_reaches_the_agent(self):
        self.assertRegex(self.visit(f"{self.origin('wiki')}/").headers["WWW-Authenticate"], "^Basic ")
        page = self.new_page()
        # Chromium answers the prompt with the password in a URL, and remembers it.
        page.goto(self.origin("wiki").replace("//", f"//me:{self.token}@"))
        page.goto(self.origin("wiki"))
        self.assertEqual({"cookie", "authorization"} & set(report_of(page)["headers"]), set())
        for own in ("Bearer its-own", "token its-own", basic("its-own")["Authorization"]):
            call = "async (Authorization) => (await fetch('/', { headers: { Authorization } })).json()"
            headers = page.evaluate(call, own)["headers"]
            self.assertEqual((headers["authorization"], headers["quorate-caller"]), (own, "token:everyone"))

    def test_revoking_the_token_ends_the_session_and_its_websocket(self):
        page = self.signed_in_page(self.caller("brief", "wiki"))
        self.assertEqual(page.evaluate(OPEN_SOCKET, page.url)["headers"]["quorate-caller"], "token:brief")
        self.cluster.cli("token", "revoke", "brief", "--yes")
        page.wait_for_function(SOCKET_IS_CLOSED)
        self.caller("brief", "wiki")
        self.assertEqual(page.evaluate(STATUS_OF, "/"), 401)

    def test_only_a_password_for_a_private_page_gives_a_cookie(self):
        self.assertRegex(self.session(), f"^{SESSION}=")
        for reply, status in (
            (self.visit(f"{self.origin('wiki')}/", headers={"Authorization": f"Bearer {self.token}"}), 200),
            (self.visit(f"{self.origin('sibling')}/", headers=basic(self.token)), 200),
            (self.fetch("wiki", "", headers=basic(self.token)), 200),
            (self.visit(f"{self.origin('wiki')}/", headers=basic(self.token[:-1])), 401),
            (self.visit(f"{self.origin('wiki')}/", headers=basic(self.caller("banker", "bank"))), 404),
        ):
            self.assertEqual((reply.status, reply.headers["Set-Cookie"]), (status, None))

    def test_the_cookie_opens_its_agent_at_every_manager_and_nothing_else(self):
        admin = self.cluster.token("admin")
        cookie = self.session(token=admin)
        value = cookie.partition("=")[2]
        self.assertNotIn(admin, value)
        self.assertEqual([self.fetch("wiki", cookie, manager=one).status for one in MANAGERS], [200] * 3)
        self.assertIn("private", self.fetch("wiki", cookie).headers["Cache-Control"])
        self.assertEqual([self.fetch("bank", cookie).status, self.fetch("wiki", cookie[:-4]).status], [401, 401])
        for headers in ({"Cookie": cookie}, {"Authorization": f"Bearer {value}"}):
            self.assertEqual([self.call(path, headers=headers, token=None).status for path in ("/", "/wiki/")], [401, 401])
            context = ssl.create_default_context(cafile=self.cluster.ca)
            with closing(HTTPSConnection(urlsplit(self.cluster.endpoints[0]).netloc, timeout=PATIENCE, context=context)) as api:
                api.request("GET", "/api/v1/agents", headers=headers)
                self.assertEqual(api.getresponse().status, 401)

    def test_the_cookie_outlasts_an_update_but_not_its_agent(self):
        self.deploy_pages("notes")
        cookie = self.session("notes")
        self.deploy_pages("notes", origins=["https://app.example"])
        self.assertEqual(self.fetch("notes", cookie).status, 200)
        self.cluster.cli("agent", "rm", "notes", "--yes", f"--wait={PATIENCE}s")
        self.deploy_pages("notes")
        self.assertEqual([self.fetch("notes", one).status for one in (self.session("notes"), cookie)], [200, 401])

    def test_an_agent_neither_gets_nor_sets_the_cookies(self):
        cookie = self.session()
        forged = [f"{SESSION}=x", f"__Host-{SESSION}=x", f"={SESSION}=x", f"{SIGN_IN}=x; Domain={self.domain}"]
        path = "/?" + urlencode([("Set-Cookie", one) for one in ("a=1", *forged, "b=2")])
        for agent in ("wiki", "sibling"):
            reply = self.fetch(agent, f"a=1; {cookie}; {SIGN_IN}=1; b=2", path)
            self.assertEqual((reply.json["headers"]["cookie"], reply.headers.get_all("Set-Cookie")), ("a=1; b=2", ["a=1", "b=2"]))
        self.assertEqual(self.call(f"/sibling{path}", token=None).headers.get_all("Set-Cookie"), ["a=1", "b=2"])

    def requests_that_arrive(self, page, origin, label):
        """Sends every kind of request to `wiki` from a page of an origin, and returns those that the agent gets."""
        page.goto(origin)
        for kind, script in REQUESTS.items():
            page.evaluate(script, f"{self.origin('wiki')}/{label}/{kind}")
        post_form(page, f"{self.origin('wiki')}/{label}/form")
        return {path.rpartition("/")[2] for path in self.call("/wiki/requests").json if path.startswith(f"/{label}/")}

    def test_no_other_site_and_no_sibling_can_use_the_cookie(self):
        self.cluster.cli("gateway", "allow-host", "other.localhost")
        self.deploy_pages("other", auth="none", hosts=["other.localhost"])
        other_site = self.origin("other").replace(self.domain, "localhost")
        page = self.signed_in_page()
        self.assertEqual(self.requests_that_arrive(page, self.origin("wiki"), "own"), {*REQUESTS, "form"})
        for label, origin in (("sibling", self.origin("sibling")), ("other", other_site)):
            with self.subTest(label):
                self.assertEqual(self.requests_that_arrive(page, origin, label), set())
                self.assertEqual(self.requests_that_arrive(page, f"{origin}/?Referrer-Policy=no-referrer", label), set())
                page.goto(origin)
                self.assertEqual(report_of(page)["agent"], label)
                with page.expect_navigation():
                    page.evaluate("url => { location = url; }", self.origin("wiki"))
                self.assertEqual(report_of(page)["agent"], "wiki")

    def test_without_fetch_metadata_the_referer_reveals_a_siblings_image(self):
        # Without TLS, browsers send `Sec-Fetch-*` only to `localhost`.
        headers = {"Host": urlsplit(self.origin("wiki")).netloc, "Cookie": self.session(), "Accept": "image/*"}
        for agent, status in (("wiki", 200), ("sibling", 403)):
            reply = self.call("/image.svg", headers=headers | {"Referer": f"{self.origin(agent)}/"}, token=None)
            self.assertEqual(reply.status, status)

    def test_a_listed_origin_can_use_the_cookie_but_a_wildcard_cannot(self):
        origin = {"Origin": self.origin("sibling"), "Sec-Fetch-Site": "same-site"}
        self.deploy_pages("shared", origins=[self.origin("sibling")])
        cookie = self.session("shared")
        self.assertEqual(self.fetch("shared", cookie, headers=origin).status, 200)
        self.deploy_pages("shared", origins=["*"])
        until("it is refused", lambda: self.fetch("shared", cookie, headers=origin).status == 403)
