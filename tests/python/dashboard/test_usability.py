"""Properties of all views: roles, accessibility, narrow screens, the keyboard, and the command lines of actions."""

import re

from harness import ROOT, until
from harness.browser import DashboardTest, Locator, Page, expect, wait_for_view

from .views import agent_views, container_views, populated_views

ROUTES = ROOT / "src/dashboard/js/routes.js"
VIEWS = populated_views(with_docker=True)

# Buttons with a text, and the items of menus, also while these are closed.
ACTIONS = "main :is(.button:not(.quiet), [role=menuitem])"

ROLES = ("viewer", "operator", "admin")

AGENT = "Delete, Edit, Pause, Restart, Scale, Stop"
WEB = f"{AGENT}, Migrate, Roll back"
CONTAINER = "Cordon, Drain, Remove"
KEYS = "/agents/chat/keys?key=alice"

# The actions that each role adds to those of the previous role, as in docs/reference/roles.md. Other views have none.
OFFERED = {
    "/": {"admin": "Make leader"},
    "/agents": {"operator": "Delete, Deploy, Pause, Restart, Resume, Scale, Start, Stop, Wake"},
    **{path: {"operator": WEB} for path in agent_views("web")},
    "/agents/web/terminal": {"operator": f"{WEB}, Connect"},
    "/agents/web/spec": {"operator": f"{WEB}, Download"},
    "/agents/web/edit": {"operator": "Apply, Discard"},
    "/agents/counter/checkpoints": {"operator": f"{AGENT}, Migrate, Download, Restore"},
    "/agents/trainer/placement": {"operator": AGENT},
    KEYS: {"operator": f"{AGENT}, Wake, Delete key, Download, Edit state"},
    "/deploy": {"operator": "Deploy"},
    "/stops": {"operator": "Review and stop"},
    "/messages": {"operator": "Purge"},
    "/messages/topics": {"operator": "Watch"},
    "/messages/dead-letters": {"operator": "Purge, Purge all, Resend, Resend all"},
    "/messages/send": {"operator": "Send"},
    "/configs": {"operator": "Delete, New config"},
    "/configs/settings": {"operator": "Delete, Download, Edit"},
    "/secrets": {"operator": "Delete, New secret, Replace value"},
    "/containers": {"operator": f"{CONTAINER}, Approve, Register, Scan network"},
    **{path: {"operator": f"{CONTAINER}, Edit labels"} for path in container_views("runner-1")},
    "/discovery": {"operator": "Approve, Scan network"},
    "/engines": {"operator": "Drain, Undrain", "admin": "Add engine, Remove"},
    "/engines/local": {"operator": f"{CONTAINER}, Undrain"},
    "/engines/local/networks": {"operator": "Drain, Undrain", "admin": "Remove"},
    "/engines/local/events": {"operator": "Drain, Undrain", "admin": "Remove"},
    "/pools": {"admin": "Create pool, Delete, Edit"},
    "/pools/batch": {"operator": CONTAINER, "admin": "Delete, Edit"},
    "/pools/batch/spec": {"admin": "Delete, Edit"},
    "/pools/batch/events": {"admin": "Delete, Edit"},
    "/gateway": {"admin": "New caller token"},
    "/events": {"viewer": "Export"},
    "/namespaces": {"admin": "New namespace"},
    "/audit": {"admin": "Export"},
    "/tokens": {"admin": "New API token, New join token, Revoke"},
}

# The views that viewers cannot open, with the role that can.
RESTRICTED = {
    **dict.fromkeys(("/agents/web/output", "/agents/web/terminal", "/agents/web/edit", "/deploy"), "operator"),
    **dict.fromkeys(("/messages/dead-letters", "/messages/send", "/configs/settings", KEYS), "operator"),
    **dict.fromkeys(("/audit", "/tokens"), "admin"),
}

# These only change what the view shows.
NAVIGATION = {"Go to the overview", "Hide containers", "Show containers"}

# These act at once, or submit a form of the view, which the tests of that view fill in.
WITHOUT_DIALOG = {"Apply", "Connect", "Deploy", "Discard", "Download", "Review and stop", "Send", "Watch"}

# Values for required fields that take no ordinary word, by the field's name.
SAMPLES = {"max": "3", "url": "tls://engine.example.org:2376", "networks": "127.0.0.1/32"}

FITS = "(element) => element.scrollWidth <= element.clientWidth && element.getBoundingClientRect().right <= innerWidth"


def offered(page: Page, selector: str = ACTIONS) -> set[str]:
    return {text.strip() for text in page.locator(selector).all_text_contents()} - NAVIGATION


def links(page: Page, selector: str) -> set[str]:
    """The views that some links lead to."""
    paths = page.locator(selector).evaluate_all("(links) => links.map((link) => link.getAttribute('href') ?? '')")
    return {path.partition("?")[0].removeprefix("/ui") for path in paths if path.startswith("/ui/")}


class Usability(DashboardTest):
    docker = True

    def test_the_list_of_views_covers_every_route(self) -> None:
        patterns = re.findall(r'pattern: "(.+?)"', ROUTES.read_text())
        self.assertGreater(len(patterns), 10)
        for pattern in patterns:
            regex = re.sub(r":\w+", "[^/]+", re.sub(r"/:\w+\?", "(/.+)?", pattern))
            self.assertTrue(any(re.fullmatch(regex, path) for path in VIEWS), f"add {pattern} to views.py")

    def test_a_viewer_is_offered_exactly_its_actions(self) -> None:
        self.check_role("viewer")

    def test_an_operator_is_offered_exactly_its_actions(self) -> None:
        self.check_role("operator")

    def check_role(self, role: str) -> None:
        """A request that the role may not make also fails the test, because its 403 is a console error."""
        page = self.open(role=role)
        for path in VIEWS:
            with self.subTest(path):
                self.visit(page, path)
                self.check_offers(page, path, role)

    def check_offers(self, page: Page, path: str, role: str) -> None:
        included = ROLES[: ROLES.index(role) + 1]
        lists = [labels for least, labels in OFFERED.get(path, {}).items() if least in included]
        self.assertEqual(offered(page), {label for labels in lists for label in labels.split(", ")})
        closed = {view for view, least in RESTRICTED.items() if least not in included}
        self.assertEqual(links(page, "a") & closed, set())
        if path in closed:
            expect(page.get_by_role("main")).to_contain_text(f"needs the {RESTRICTED[path]} role")

    def test_every_view_and_dialog_of_an_admin(self) -> None:
        """These checks share one visit to each view, because the visits take most of the time."""
        page = self.open()
        commands: set[str] = set()
        for path in VIEWS:
            self.visit(page, path)
            with self.subTest(path):
                self.check_offers(page, path, "admin")
                if not re.match("/agents/(counter|trainer|chat)/", path):
                    self.assertLessEqual(links(page, ".tabs a"), set(VIEWS), "add the tab to views.py")
            self.check_appearance(page, path)
            # All tabs of an object have the same actions in their header.
            is_tab = path.count("/") == 3
            for label in sorted(offered(page, f"{ACTIONS}:not(.page-header *)" if is_tab else ACTIONS) - WITHOUT_DIALOG):
                with self.subTest(path, action=label):
                    self.check_action(page, label, is_tab, commands)
        self.assertGreater(len(commands), 20)

    def check_appearance(self, page: Page, what: str, within: str = "html") -> None:
        backgrounds = set()
        for theme in ("light", "dark"):
            with self.subTest(what, theme=theme):
                page.emulate_media(color_scheme=theme)
                backgrounds.add(page.evaluate("getComputedStyle(document.body).backgroundColor"))
                # Only the colours differ between the themes.
                self.assert_accessible(page, within, only="color-contrast" if theme == "dark" else None)
        self.assertEqual(len(backgrounds), 2)
        with self.subTest(what, width=360):
            page.set_viewport_size({"width": 360, "height": 740})
            until(f"{what} fits 360 px", lambda: page.locator(within).evaluate(FITS))
        page.set_viewport_size({"width": 1280, "height": 800})

    def check_action(self, page: Page, label: str, is_tab: bool, commands: set[str]) -> None:
        """Checks an action's command line, and its dialog's appearance unless `commands` has its verb already."""
        actions = page.locator(ACTIONS).filter(has_text=re.compile(f"^{re.escape(label)}$"))
        action = actions.last if is_tab else actions.first
        if action.evaluate("(element) => element.matches('a')"):
            return
        # The rows of live tables move, and other tests use the mouse.
        action.dispatch_event("click")
        dialog = page.get_by_role("dialog")
        try:
            expect(dialog).to_be_visible()
            self.fill_required_fields(dialog)
            command = dialog.locator(".command code").last.text_content()
            verb = " ".join(command.split()[:3])
            self.assert_command_parses(command)
            if verb not in commands:
                commands.add(verb)
                self.check_appearance(page, command, "dialog")
        finally:
            page.keyboard.press("Escape")
            expect(dialog).to_have_count(0)

    def fill_required_fields(self, dialog: Locator) -> None:
        for field in dialog.locator(":is(input, textarea):required").all():
            if not field.input_value():
                field.fill(SAMPLES.get(field.get_attribute("name"), "sample"))
        dialog.evaluate("() => new Promise(requestAnimationFrame)")

    def test_the_keyboard_is_enough_to_find_and_change_an_agent(self) -> None:
        self.cluster.deploy("typed")
        self.addCleanup(self.client.remove, "typed")
        page = self.open(role="operator")
        keyboard, heading = page.keyboard, page.get_by_role("heading", level=1)

        keyboard.press("Tab")
        expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
        expect(page.get_by_role("link", name="Skip to content")).to_be_in_viewport()
        keyboard.press("Enter")
        expect(page.get_by_role("main")).to_be_focused()

        keyboard.type("gc")
        expect(heading).to_have_text("Containers")
        wait_for_view(page)
        self.tab_to(page, page.get_by_role("link", name="db-1", exact=True))
        keyboard.press("Enter")
        expect(heading).to_have_text("db-1")

        keyboard.press("/")
        expect(page.get_by_role("combobox", name="Search")).to_be_focused()
        keyboard.type("type")
        expect(page.get_by_role("option", name="typed")).to_be_visible()
        self.assert_accessible(page, "dialog")
        keyboard.press("Enter")
        expect(heading).to_have_text("typed")
        wait_for_view(page)

        scale = page.get_by_role("button", name="Scale")
        self.tab_to(page, scale)
        keyboard.press("Enter")
        expect(page.get_by_label("Replicas", exact=True).and_(page.locator("input"))).to_be_focused()
        keyboard.press("Escape")
        expect(scale).to_be_focused()

        self.tab_to(page, page.get_by_role("button", name="More actions"))
        keyboard.press("Enter")
        expect(page.get_by_role("menuitem", name="Pause")).to_be_focused()
        keyboard.press("Enter")
        expect(page.get_by_role("dialog").get_by_role("button", name="Pause")).to_be_focused()
        keyboard.press("Enter")
        until("the agent is paused", lambda: self.client.agent("typed")["desired"] == "paused")

    def tab_to(self, page: Page, target: Locator) -> None:
        for _ in range(100):
            page.keyboard.press("Tab")
            if target.evaluate("(element) => element === document.activeElement"):
                outline = target.evaluate("(element) => getComputedStyle(element).outlineStyle")
                self.assertNotEqual(outline, "none", "the focus is not visible")
                return
        self.fail(f"the Tab key does not reach {target}")
