"""The base class of tests in which Chromium, or a client that acts like it, opens the pages of `agents/pages.py`."""

import json
import sys
from base64 import b64encode
from urllib.parse import urlsplit

from harness.browser import Page, expect
from harness.browser.driver import Browser, Problems
from harness.issuers import PASSWORD, Nanoidp

from .gateway_case import HERE, GatewayTest, Reply

SESSION, SIGN_IN = "quorate-session", "quorate-sign-in"

# What a browser sends when its user opens a page.
NAVIGATION = {"Accept": "text/html", "Upgrade-Insecure-Requests": "1", "Sec-Fetch-Dest": "document", "Sec-Fetch-Site": "none"}

# Returns the agent's report, or null if the WebSocket is refused.
OPEN_SOCKET = """url => new Promise((resolve) => {
    window.socket = new WebSocket(url.replace("http", "ws"));
    socket.onmessage = (event) => resolve(JSON.parse(event.data));
    socket.onclose = () => resolve(null);
})"""

SOCKET_IS_CLOSED = "socket.readyState === WebSocket.CLOSED"

STATUS_OF = "async (url) => (await fetch(url)).status"

POST_FORM = """action => {
    const form = Object.assign(document.createElement("form"), { method: "post", action });
    form.innerHTML = '<input name="password" value="secret">';
    document.body.appendChild(form).submit();
}"""


def basic(password: str) -> dict[str, str]:
    return {"Authorization": f"Basic {b64encode(f'me:{password}'.encode()).decode()}"}


def cookie_of(reply: Reply) -> str:
    """The only cookie that a response sets, as `NAME=VALUE`."""
    (cookie,) = reply.headers.get_all("Set-Cookie")
    return cookie.partition(";")[0]


def report_of(page: Page) -> dict:
    """The request for which the agent has sent this page."""
    return json.loads(page.locator("#report").inner_text())


def post_form(page: Page, action: str) -> int:
    """Submits a form, and returns the status of the resulting page."""
    with page.expect_navigation() as navigation:
        page.evaluate(POST_FORM, action)
    return navigation.value.status


class BrowserTest(GatewayTest):
    """Refusals are the subject of these tests, so the errors in the browser's console fail none."""

    runners = 1
    scheme = "http"
    domain = "localhost"
    issuer: Nanoidp

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.browser = Browser(cls.cluster.ca)
        cls.addClassCleanup(cls.browser.close)

    @classmethod
    def deploy_pages(cls, name: str, **expose: object) -> None:
        cls.cluster.deploy(name, command=sys.executable, args=[str(HERE / "agents/pages.py")], env={"NAME": name}, expose=expose)

    @classmethod
    def start_issuer(cls, *gateways: str) -> None:
        callbacks = [f"{url}/_quorate/callback" for url in gateways]
        client = {"client_id": "pages", "token_endpoint_auth_method": "none", "redirect_uris": callbacks}
        cls.issuer = Nanoidp(cls.cluster.spare_port(), clients=[client])
        cls.addClassCleanup(cls.issuer.close)

    @classmethod
    def add_rule(cls, name: str, options: str) -> None:
        cls.cluster.cli("sso", "add", name, "--issuer", cls.issuer.url, "--client-id", "pages", *options.split())

    def origin(self, agent: str, manager: int = 1) -> str:
        """The origin of an agent's own host."""
        return f"{self.scheme}://{agent}.{self.domain}:{urlsplit(self.urls[manager - 1]).port}"

    def new_page(self) -> Page:
        """Opens an empty page without cookies."""
        page = self.browser.new_page(Problems([]))
        self.addCleanup(page.context.close)
        return page

    def sign_in(self, url: str, user: str = "alice") -> tuple[Page, int]:
        """Opens a URL in a new browser and fills in the issuer's form. Returns the resulting page and its status."""
        page = self.new_page()
        page.goto(url)
        self.assertTrue(page.url.startswith(f"{self.issuer.url}/authorize?"), page.url)
        expect(page.locator("#username")).to_be_visible()
        page.locator("#username").fill(user)
        page.locator("#password").fill(PASSWORD)
        with page.expect_navigation() as navigation:
            page.locator("#password").press("Enter")
        return page, navigation.value.status

    def visit(self, url: str, cookie: str = "", headers: dict[str, str] | None = None, manager: int = 1) -> Reply:
        """Requests a page as a browser does, from any manager. It follows no redirect."""
        parts = urlsplit(url)
        sent = NAVIGATION | {"Host": parts.netloc} | ({"Cookie": cookie} if cookie else {}) | (headers or {})
        return self.call(url.removeprefix(f"{parts.scheme}://{parts.netloc}"), headers=sent, token=None, manager=manager)

    def fetch(self, agent: str, cookie: str, path: str = "/", headers: dict[str, str] | None = None, manager: int = 1) -> Reply:
        """Sends a request as a script of the agent's own page does."""
        scripted = {"Accept": "*/*", "Sec-Fetch-Dest": "empty", "Sec-Fetch-Site": "same-origin"}
        return self.visit(self.origin(agent) + path, cookie, scripted | (headers or {}), manager)
