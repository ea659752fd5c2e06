"""The base class of the dashboard's tests."""

import shlex
import subprocess

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import Error, Page

from ..case import ClusterTest
from ..host import PATIENCE, TOOLS
from ..population import populate
from .driver import CONNECTION_ERROR, Browser, Problems, sign_in_link, visit, wait_for_view

FAILURES = TOOLS / "dashboard-failures"

RUN_AXE = """async ([within, only]) => {
    const { violations } = await axe.run(within, { resultTypes: ["violations"], preload: false, ...(only && { runOnly: [only] }) });
    return violations
        .filter(({ impact }) => impact === "serious" || impact === "critical")
        .map(({ id, nodes }) => `${id} (${nodes.length}): ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
}"""


class DashboardTest(ClusterTest):
    """The tests of one class share a cluster and a browser. A test fails on any of the browser's `Problems`."""

    populated = True
    runners = 3

    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        if cls.populated:
            populate(cls.cluster)
        cls.browser = Browser(cls.cluster.ca)
        cls.addClassCleanup(cls.browser.close)

    def setUp(self) -> None:
        self.problems = Problems(self.cluster.endpoints)
        self._pages: list[Page] = []
        self._first_term = self._term()

    def tearDown(self) -> None:
        # Cleanups run later, so the pages do not see the objects that those remove.
        for number, page in enumerate(self._pages, 1):
            if self._has_failed() and not page.is_closed():
                self._save_screenshot(page, number)
            page.context.close()
        # On a busy machine, managers can lose their leader without any fault, and reject requests until they have elected one.
        if self.problems.found() and self._term() > self._first_term:
            self.expect_status(503)
        self.assertEqual(self.problems.found(), [], "the browser reported problems")

    def _term(self) -> int:
        return self.client.api("GET", "cluster/status")["term"]

    def _has_failed(self) -> bool:
        result = self._outcome.result
        return any(self.id() in test.id() for test, _ in result.errors + result.failures)

    def _save_screenshot(self, page: Page, number: int) -> None:
        try:
            page.screenshot(path=FAILURES / f"{self.id()}-{number}.png")
        except Error as error:
            print(f"no screenshot of the failure: {error}")

    def new_page(self, theme: str = "light", width: int = 1280) -> Page:
        """Opens an empty page that is not signed in."""
        self._pages.append(self.browser.new_page(self.problems, theme, width))
        return self._pages[-1]

    def open(
        self,
        path: str = "/",
        role: str = "admin",
        token: str | None = None,
        theme: str = "light",
        width: int = 1280,
        manager: int = 1,
    ) -> Page:
        """Signs in with a one-time link, and waits for the view at `/ui{path}`."""
        page = self.new_page(theme, width)
        endpoint = self.cluster.endpoints[manager - 1]
        page.goto(sign_in_link(endpoint, self.cluster.ca, token or self.cluster.token(role), path))
        wait_for_view(page)
        return page

    def start_relay(self, token: str | None = None) -> str:
        """Runs `quorate dashboard` until the test ends, and returns the link that it prints."""
        line = [str(self.cluster.program), f"--timeout={PATIENCE}s", "dashboard", "--no-open", "--port", "0"]
        env = self.cluster.env_with(token)
        relay = subprocess.Popen(line, cwd=self.cluster.home, env=env, stdout=subprocess.PIPE, text=True)
        self.addCleanup(relay.communicate)
        self.addCleanup(relay.terminate)
        link = relay.stdout.readline().strip()
        self.assertRegex(link, r"^http://127\.0\.0\.1:\d+/ui/#code=")
        self.problems.allow_host(link)
        return link

    def visit(self, page: Page, path: str) -> None:
        """Shows another view in a page that is signed in."""
        visit(page, path)

    def expect_status(self, *statuses: int) -> None:
        """Allows responses with these error statuses, which Chromium logs as console errors."""
        self.problems.expected += [f"^Failed to load resource: the server responded with a status of {one} " for one in statuses]

    def expect_connection_errors(self) -> None:
        """Allows connections to fail."""
        self.problems.expected.append(CONNECTION_ERROR)

    def assert_accessible(self, page: Page, within: str = "html", only: str | None = None) -> None:
        """Fails if axe-core has a serious or critical finding. A CSS selector and the id of a rule narrow the check."""
        if not page.evaluate("'axe' in window"):
            page.evaluate(AXE_SCRIPT)
        self.assertEqual(page.evaluate(RUN_AXE, [within, only]), [], page.url)

    def assert_command_parses(self, command: str) -> None:
        """Fails unless the real command line accepts the arguments of a command. The command has no effect."""
        words = shlex.shlex(command.partition("\n")[0], posix=True, punctuation_chars="|<>")
        words.whitespace_split, words.commenters = True, ""
        line = list(words)
        self.assertIn("quorate", line, command)
        line = line[line.index("quorate") + 1 :]
        line = line[: next((at for at, word in enumerate(line) if word in ("|", "<", "<<", ">")), len(line))]
        # Without a cluster to talk to, a command ends after its arguments are parsed.
        missing = self.cluster.home / "no-such-cluster"
        done = self.cluster.run("--dir", missing, *line)
        self.assertIn(missing.name, done.stderr, command)
