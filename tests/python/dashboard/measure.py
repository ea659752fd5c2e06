"""Measures the dashboard of a running cluster for `quorate-bench scale`, and prints the figures as JSON."""

import argparse
import json
import sys
import time
from contextlib import closing
from pathlib import Path

from harness.browser.driver import GO_TO, VIEW_IS_READY, Browser, Problems, sign_in_link, wait_for_view
from playwright.sync_api import Page

from .views import agent_views, cluster_views, container_views

COLD_LOADS = 7
VISITS = 3

# The views that stay open in turn while the cluster changes.
LIVE_VIEWS = ("/", "/topology", "/containers", "/events")

# The page takes the times itself, so they do not include the round trips to Playwright.
INSTRUMENTS = """(() => {
    const frame = () => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
    window.whenReady = () => new Promise((resolve) => {
        const check = () => {
            if (!document.querySelector(SELECTOR)) return;
            observer.disconnect();
            frame().then(() => resolve(performance.now()));
        };
        const observer = new MutationObserver(check);
        observer.observe(document, { subtree: true, childList: true, attributeFilter: ["aria-busy"] });
        check();
    });
    window.firstView = whenReady();
    window.largestResponse = { name: "", size: 0 };
    new PerformanceObserver((list) => {
        for (const { name, decodedBodySize: size } of list.getEntries()) {
            const isStream = name.includes("watch=true") || name.includes("follow=true");
            if (name.includes("/api/") && !isStream && size > largestResponse.size) window.largestResponse = { name, size };
        }
    }).observe({ type: "resource" });
})()""".replace("SELECTOR", json.dumps(VIEW_IS_READY))

TIME_A_VISIT = f"""async (url) => {{
    const start = performance.now();
    await ({GO_TO})(url);
    return (await whenReady()) - start;
}}"""


class Heap:
    """The JS heap of a page."""

    def __init__(self, page: Page) -> None:
        self._session = page.context.new_cdp_session(page)
        self.peak = 0

    def sample(self) -> int:
        used = int(self._session.send("Runtime.getHeapUsage")["usedSize"])
        self.peak = max(self.peak, used)
        return used

    def retained(self) -> int:
        self.sample()
        self._session.send("HeapProfiler.collectGarbage")
        return self.sample()


def load(browser: Browser, problems: Problems, options: argparse.Namespace) -> tuple[Page, float]:
    """Opens a sign-in link with an empty cache, and returns the milliseconds until the overview shows its data."""
    page = browser.new_page(problems, width=1440, height=900)
    page.add_init_script(INSTRUMENTS)
    page.goto(sign_in_link(options.endpoint, options.ca, options.token_file.read_text().strip()), wait_until="commit")
    wait_for_view(page)
    return page, page.evaluate("firstView")


def show(page: Page, path: str) -> float:
    """Goes to a view, and returns the milliseconds until it shows its data."""
    milliseconds = page.evaluate(TIME_A_VISIT, f"/ui{path}")
    wait_for_view(page)
    return milliseconds


def measure(browser: Browser, problems: Problems, options: argparse.Namespace) -> dict[str, object]:
    page, first = load(browser, problems, options)
    first_views = [first]
    while len(first_views) < COLD_LOADS:
        page.context.close()
        page, first = load(browser, problems, options)
        first_views.append(first)

    heap = Heap(page)
    paths = [*agent_views(options.agent), *container_views(options.container), *cluster_views()]
    times: dict[str, list[float]] = {path: [] for path in paths}
    for path in paths * VISITS:
        times[path].append(show(page, path))
        heap.sample()
    heap_after_views = heap.retained()

    for path in LIVE_VIEWS:
        show(page, path)
        end = time.monotonic() + options.live / len(LIVE_VIEWS)
        while time.monotonic() < end:
            page.wait_for_timeout(250)
            heap.sample()
    heap_after_live = heap.retained()

    largest = page.evaluate("largestResponse")
    return {
        "chromium": browser.version,
        "first_view_ms": first_views,
        "views": [{"path": path, "ms": ms} for path, ms in times.items()],
        "heap_after_views": heap_after_views,
        "heap_after_live": heap_after_live,
        "heap_peak": heap.peak,
        "live_seconds": options.live,
        "largest_response_path": largest["name"].removeprefix(options.endpoint),
        "largest_response_bytes": largest["size"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoint", required=True, help="URL of a manager's API")
    parser.add_argument("--ca", required=True, type=Path, help="file with the cluster's CA certificate")
    parser.add_argument("--token-file", required=True, type=Path, help="file with an admin token")
    parser.add_argument("--agent", required=True, help="the agent whose views are measured")
    parser.add_argument("--container", required=True, help="the container whose views are measured")
    parser.add_argument("--live", required=True, type=float, help="seconds for which the page follows changes")
    options = parser.parse_args()
    problems = Problems([options.endpoint])
    with closing(Browser(options.ca)) as browser:
        figures = measure(browser, problems, options)
    # A view that shows an error is fast, but that is not a result.
    if found := problems.found():
        sys.exit("\n".join(["the browser reported problems:", *found]))
    json.dump(figures, sys.stdout)


if __name__ == "__main__":
    main()
