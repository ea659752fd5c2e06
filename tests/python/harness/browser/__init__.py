"""A real cluster and a real browser for the tests of the dashboard.

| module | content |
|---|---|
| `case` | `DashboardTest`, the base class of the tests |
| `managers` | the cluster: tokens, the command line, killing and restarting its processes |
| `population`, `shop` | the objects that a cluster starts with, and the code of the agents that exchange messages |
| `browser` | Chromium, signing in, and the errors that fail a test |
| `chromium` | the launcher of the browser |
| `hostile_site` | an agent whose pages try to read the session |
| `views` | the paths of all views |
"""

from playwright.sync_api import Locator, Page, expect

from .browser import wait_for_view
from .case import DashboardTest
from .managers import PATIENCE, until

__all__ = ["PATIENCE", "DashboardTest", "Locator", "Page", "expect", "until", "wait_for_view"]
