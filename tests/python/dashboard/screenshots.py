"""Takes screenshots of the dashboard.

Without --dir, it starts a populated cluster, and writes every view in both themes, and the README's picture.
"""

import argparse
import re
import sys
from contextlib import closing
from pathlib import Path

from harness import ROOT, Cluster, has_docker, until
from harness.browser.driver import Browser, Problems, sign_in_link, visit, wait_for_view
from harness.population import populate

from quorate import Client

from .views import populated_views

README_PICTURE = ROOT / "docs/images/dashboard.png"
HEIGHT = 860

# The time for which a view collects streamed data, such as output, before its picture is taken.
STREAM_MILLISECONDS = 1000

# The charts get a point every five seconds.
CHART_POINTS = 18


def capture(directory: Path, paths: list[str], options: argparse.Namespace, picture: Path | None = None) -> list[str]:
    """Writes a file for each view and theme, and the overview to `picture`. Returns the browser's problems."""
    ca, endpoints = directory / "ca.pem", (directory / "endpoints").read_text().split()
    token = (directory / f"{options.role}.token").read_text().strip()
    problems = Problems(endpoints)
    with closing(Browser(ca)) as browser:
        for theme in [options.theme] if options.theme else ["light", "dark"]:
            page = browser.new_page(problems, theme, options.width, HEIGHT)
            page.goto(sign_in_link(endpoints[0], ca, token))
            wait_for_view(page)
            if picture and theme == "light":
                page.screenshot(path=picture)
            for path in paths:
                visit(page, path)
                page.wait_for_timeout(STREAM_MILLISECONDS)
                name = re.sub(r"\W+", "-", path).strip("-") or "overview"
                file = options.out / f"{name}-{theme}.png"
                page.screenshot(path=file, full_page=True)
                print(file)
            page.context.close()
    return problems.found()


def wait_for_charts(client: Client) -> None:
    for count in range(1, CHART_POINTS + 1):
        until("the charts get a point", lambda count=count: len(client.api("GET", "cluster/activity")["points"]) >= count)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("paths", nargs="*", metavar="PATH", help="views below /ui, such as /agents/web [default: all]")
    parser.add_argument("--dir", type=Path, help="directory of a running cluster, as serve.py prints it")
    parser.add_argument("--out", type=Path, default=ROOT / "target/screenshots", help="directory for the pictures")
    parser.add_argument("--theme", choices=["light", "dark"], help="[default: both]")
    parser.add_argument("--role", choices=["admin", "operator", "viewer"], default="admin")
    parser.add_argument("--width", type=int, default=1360, help="width of the window in pixels")
    options = parser.parse_args()
    if options.dir:
        problems = capture(options.dir, options.paths or populated_views(with_docker=False), options)
    else:
        with closing(Cluster(with_docker=has_docker())) as cluster:
            populate(cluster)
            wait_for_charts(cluster.client)
            paths = options.paths or populated_views(cluster.with_docker)
            problems = capture(cluster.directory, paths, options, README_PICTURE)
    if problems:
        sys.exit("\n".join(["the browser reported problems:", *problems]))


if __name__ == "__main__":
    main()
