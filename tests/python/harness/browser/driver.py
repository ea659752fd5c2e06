"""Chromium with a cluster's CA in its trust store, and the errors that a page must not cause."""

import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from playwright.sync_api import BrowserContext, ConsoleMessage, Dialog, Page, Request, expect, sync_playwright

from ..host import PATIENCE
from . import chromium

# True once a view shows its data or an error.
VIEW_IS_READY = "body:has(nav) main:not([aria-busy=true]):not(:has([aria-busy=true])) h1"

# Reports violations even if the page catches the exception.
REPORT_VIOLATIONS = """addEventListener("securitypolicyviolation", (event) => {
    console.error(`CSP violation: ${event.effectiveDirective} ${event.blockedURI} ${event.sample}`);
}, true)"""

# The previous view is on the page until the next frame.
GO_TO = """async (url) => {
    history.pushState(null, "", url);
    dispatchEvent(new PopStateEvent("popstate"));
    await new Promise(requestAnimationFrame);
}"""

CONNECTION_ERROR = r"^Failed to load resource: net::ERR_(?!CERT|SSL)|^WebSocket connection to .* failed"

expect.set_options(timeout=PATIENCE * 1000)


class Problems:
    """Collects the console errors, uncaught errors, script dialogs and foreign requests of browser contexts."""

    def __init__(self, origins: Iterable[str]) -> None:
        self.hosts = {urlsplit(origin).netloc for origin in origins}
        # Patterns of console errors that are not problems.
        self.expected: list[str] = []
        self._console: list[str] = []
        self._others: list[str] = []

    def watch(self, context: BrowserContext) -> None:
        context.add_init_script(REPORT_VIOLATIONS)
        context.on("console", self._on_console)
        context.on("weberror", lambda failure: self._others.append(f"uncaught: {failure.error.stack or failure.error}"))
        context.on("dialog", self._on_dialog)
        context.on("request", self._on_request)

    def allow_host(self, url: str) -> None:
        self.hosts.add(urlsplit(url).netloc)

    def found(self) -> list[str]:
        unexpected = [text for text in self._console if not any(re.search(pattern, text) for pattern in self.expected)]
        return list(dict.fromkeys(self._others + unexpected))

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type == "error":
            self._console.append(f"{message.text} [{message.location['url']}]")

    def _on_dialog(self, dialog: Dialog) -> None:
        self._others.append(f"a script opened a dialog: {dialog.type} {dialog.message}")
        dialog.dismiss()

    def _on_request(self, request: Request) -> None:
        url = urlsplit(request.url)
        if url.scheme != "blob" and url.netloc not in self.hosts:
            self._others.append(f"request to a foreign host: {request.url}")


class Browser:
    """A headless Chromium that verifies certificates, and resolves no name but `localhost`."""

    def __init__(self, ca: Path) -> None:
        assert shutil.which(chromium.PROGRAM), "Chromium is not installed; run `make tools`"
        with ExitStack() as cleanups:
            home = Path(
                cleanups.enter_context(tempfile.TemporaryDirectory(prefix="quorate-browser-", ignore_cleanup_errors=True))
            )
            _trust(ca, home)
            env = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
            self._chromium = cleanups.enter_context(sync_playwright()).chromium.launch(
                executable_path=chromium.__file__,
                env=env | {"HOME": str(home)},
                args=[
                    "--no-proxy-server",
                    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE *.localhost",
                    "--disable-gpu",
                ],
                timeout=3 * PATIENCE * 1000,
            )
            cleanups.callback(self._chromium.close)
            self.close = cleanups.pop_all().close
        self.version = self._chromium.version

    def new_page(self, problems: Problems, theme: str = "light", width: int = 1280, height: int = 800) -> Page:
        """Opens a page with its own storage and an empty cache. Close its context when you are done."""
        context = self._chromium.new_context(
            color_scheme="dark" if theme == "dark" else "light",
            viewport={"width": width, "height": height},
            reduced_motion="reduce",
            locale="en-US",
            permissions=["clipboard-read", "clipboard-write"],
        )
        context.set_default_timeout(PATIENCE * 1000)
        problems.watch(context)
        return context.new_page()


def _trust(ca: Path, home: Path) -> None:
    store = home / ".pki/nssdb"
    store.mkdir(parents=True)
    certutil = ["certutil", "-d", f"sql:{store}"]
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    subprocess.run([*certutil, "-A", "-n", "quorate", "-t", "C,,", "-i", str(ca)], check=True)


def sign_in_call(endpoint: str, ca: Path, token: str, path: str, body: object = None) -> Any:
    """Posts to `sign-in/{path}`. `Client.api` cannot, because it adds an idempotency key, which these calls reject."""
    headers = {"Authorization": f"Bearer {token}"} | ({"Content-Type": "application/json"} if body else {})
    connection = HTTPSConnection(urlsplit(endpoint).netloc, timeout=PATIENCE, context=ssl.create_default_context(cafile=ca))
    with closing(connection):
        connection.request("POST", f"/api/v1/sign-in/{path}", json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        answer = json.load(response)
    assert response.status == 201, answer
    return answer


def sign_in_link(endpoint: str, ca: Path, token: str, path: str = "/") -> str:
    """Creates a one-time link to a view."""
    return f"{endpoint}/ui{path}#code={sign_in_call(endpoint, ca, token, 'codes')['code']}"


def wait_for_view(page: Page) -> None:
    """Waits until a signed-in page shows the data of its view."""
    page.locator(VIEW_IS_READY).wait_for()


def visit(page: Page, path: str) -> None:
    """Goes to a view as the browser's Back and Forward buttons do, without loading the page again."""
    page.evaluate(GO_TO, f"/ui{path}")
    wait_for_view(page)
