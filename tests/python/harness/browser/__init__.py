"""A real browser for the tests of the dashboard and the gateway. It needs Playwright.

| module | content |
|---|---|
| `case` | `DashboardTest`, the base class of the tests |
| `driver` | Chromium, signing in, and the errors that fail a test |
| `chromium` | the launcher of the browser |
"""

from playwright.sync_api import Locator, Page, expect

from .case import DashboardTest
from .driver import wait_for_view

__all__ = ["DashboardTest", "Locator", "Page", "expect", "wait_for_view"]
