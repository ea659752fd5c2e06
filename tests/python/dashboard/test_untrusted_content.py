"""Text and pages from users and agents cannot act in the dashboard."""

import shutil
import subprocess
from pathlib import Path
from urllib.parse import quote, urlencode

from harness import until
from harness.browser import DashboardTest, Page, expect, wait_for_view

from quorate import Invalid

from . import hostile_site

# It escapes from text, from both kinds of attribute values, and from a text area.
MARKUP = """"'></textarea><img id=planted src=x onerror=alert(1)><script>alert(2)</script>"""
LINK = "javascript:alert(3)"

PLANTED = "#planted, body script, body iframe, [onerror], [href^='javascript:' i]"


class UntrustedContent(DashboardTest):
    populated = False
    runners = 1

    def assert_inert(self, page: Page) -> None:
        """`tearDown` adds to this: a script's dialog, a CSP violation or a request for the image fails the test."""
        self.assertEqual(page.locator(PLANTED).count(), 0, page.url)

    def assert_shown_as_text(self, page: Page, path: str, *prefixes: str) -> None:
        with self.subTest(path):
            self.visit(page, path)
            for prefix in prefixes:
                expect(page.get_by_role("main")).to_contain_text(prefix + MARKUP)
            self.assert_inert(page)

    def test_names_cannot_contain_markup(self) -> None:
        for path, body in [
            ("agents", {"command": "true"}),
            ("containers", {}),
            ("tokens", {"role": "viewer"}),
        ]:
            with self.subTest(path), self.assertRaisesRegex(Invalid, "name"):
                self.client.api("POST", path, {"name": "<b>bold</b>", **body})

    def test_labels_reasons_specs_and_output_stay_text(self) -> None:
        labels = {"note": f"label{MARKUP}", "url": LINK}
        script = 'echo "output$TEXT"; exec sleep 3600'
        self.cluster.deploy("marked", command="sh", args=["-c", script], env={"TEXT": MARKUP}, labels=labels)
        crash = ["-c", 'echo "crash$TEXT" >&2; exit 1']
        self.cluster.deploy("crashed", wait=False, command="sh", args=crash, env={"TEXT": MARKUP}, kind="job", restart="never")
        until("the job has failed", lambda: self.client.agent("crashed")["state"] == "failed")
        self.client.api("PUT", "containers/runner-1/labels", {"labels": labels})
        self.cluster.cli("container", "cordon", "runner-1", "--reason", f"cordon{MARKUP}")
        self.addCleanup(self.cluster.cli, "container", "uncordon", "runner-1")

        page = self.open()
        self.assert_shown_as_text(page, "/", "crash")
        self.assert_shown_as_text(page, "/agents", "crash", "label")
        self.assert_shown_as_text(page, "/agents/crashed", "crash")
        self.assert_shown_as_text(page, "/agents/marked/output", "output")
        self.assert_shown_as_text(page, "/agents/marked/spec", "label\\")
        self.assert_shown_as_text(page, "/containers", "label")
        self.assert_shown_as_text(page, "/containers/runner-1", "label", "cordon")
        self.assert_shown_as_text(page, "/topology?by=label&label=note", "label")
        self.assert_shown_as_text(page, "/events", "cordon")
        self.assert_shown_as_text(page, "/agents/marked/edit")

    def test_the_reason_of_an_emergency_stop_stays_text_in_the_page_and_in_a_shell(self) -> None:
        self.cluster.deploy("stopped", labels={"team": "x"})
        reason = f"stop{MARKUP} $(touch pwned) `touch pwned`"
        page = self.open("/stops")
        page.get_by_label("Label selector").fill("team=x")
        page.get_by_label("Reason").fill(reason)
        page.get_by_role("button", name="Review and stop").click()
        command = page.get_by_role("dialog").locator(".command code").text_content()
        self.assertIn(reason, self.words_in_a_shell(command))
        page.keyboard.press("Escape")

        stop = self.client.api("POST", "emergency-stops", {"selector": "team=x", "reason": f"stop{MARKUP}"})
        self.addCleanup(self.client.api, "POST", f"emergency-stops/{stop['id']}/resume")
        self.assert_shown_as_text(page, "/stops", "stop")
        self.assert_shown_as_text(page, "/agents/stopped", "stop")
        expect(page.locator(".stop-banner")).to_contain_text(MARKUP)

    def words_in_a_shell(self, command: str) -> list[str]:
        """Returns the arguments that `quorate` gets when the command is pasted into Bash."""
        script = f"quorate() {{ printf '%s\\0' \"$@\"; }}; {command}"
        line = [shutil.which("bash"), "-c", script]
        return subprocess.run(line, cwd=self.cluster.home, capture_output=True, text=True, check=True).stdout.split("\0")

    def test_payloads_headers_and_config_values_stay_text(self) -> None:
        self.client.put_config("plain", f"value{MARKUP}")
        self.cluster.cli("config", "put", "html", "--value", f"value{MARKUP}", "--content-type", "text/html")
        inbox = self.client.inbox("marked")
        self.client.send("inbox:marked", f"payload{MARKUP}", headers={"note": f"header{MARKUP}"})
        inbox.nack(*until("the message has arrived", inbox.receive), dead=True, reason=f"rejection{MARKUP}")
        number = self.client.dead_letters()[0]["number"]

        page = self.open()
        self.assert_shown_as_text(page, "/configs/plain", "value")
        self.assert_shown_as_text(page, "/configs/html", "value")
        self.assert_shown_as_text(page, "/messages/dead-letters", "payload")
        self.assert_shown_as_text(page, f"/messages/dead-letters?number={number}", "payload", "header", "rejection")

        self.visit(page, "/messages/topics?topic=news")

        def shows_a_message() -> bool:
            self.client.send("topic:news", f"live{MARKUP}")
            return f"live{MARKUP}" in page.get_by_role("main").text_content()

        until("the topic's view shows a message", shows_a_message)
        self.assert_inert(page)

    def test_parameters_of_the_url_stay_text(self) -> None:
        self.expect_status(400, 404, 422)
        names = "by event group kind label name number object operation page q selector sort state stop token topic"
        query = urlencode(dict.fromkeys(names.split(), MARKUP))
        page = self.open()
        for path in ("/agents", "/containers", "/topology", "/events", "/audit", "/stops", "/messages/topics", "/messages/send"):
            with self.subTest(path):
                self.visit(page, f"{path}?{query}")
                self.assert_inert(page)
        for kind in ("agents", "containers", "engines", "pools", "configs"):
            self.assert_shown_as_text(page, f"/{kind}/{quote(MARKUP, safe='')}", "")

        page.keyboard.press("/")
        page.get_by_role("combobox", name="Search").fill(MARKUP)
        expect(page.get_by_text("Nothing has this name or id.")).to_be_visible()
        self.assert_inert(page)

    def test_a_page_of_an_agent_cannot_use_the_session(self) -> None:
        self.cluster.deploy_script("site", Path(hostile_site.__file__))
        until("the agent listens", lambda: "listening" in self.cluster.cli("agent", "logs", "site"))
        origin = self.cluster.endpoints[0]
        proxy = f"{origin}/api/v1/agents/site/proxy"
        page = self.open("/agents")
        token = page.evaluate("JSON.parse(sessionStorage.getItem('quorate.session')).token")

        # Without the manager's protection, the same page does get the token.
        content_type, body = hostile_site.PAGES["/page.html"]
        page.route(f"{origin}/unprotected", lambda route: route.fulfill(content_type=content_type, body=body))
        self.expect_status(401, 404)
        page.goto(f"{origin}/unprotected")
        expect(page.locator("#loot")).to_contain_text(token)

        # A link alone carries no authority.
        self.assertEqual(page.goto(f"{proxy}/page.html").status, 401)

        # A browser extension or a reverse proxy may add the header, and then the page loads in the dashboard's tab.
        page.set_extra_http_headers({"Authorization": f"Bearer {token}"})
        self.problems.expected.append(r"^Blocked script execution in .*/proxy/")
        for path in hostile_site.PAGES:
            self.assertEqual(page.goto(proxy + path).status, 200)
            self.assertEqual(page.locator("#loot").text_content(), "nothing")
            self.assertEqual(page.evaluate("origin"), "null")
        page.set_extra_http_headers({})

        def received_requests() -> str | None:
            output = self.cluster.cli("agent", "logs", "site")
            return output if all(path in output for path in hostile_site.PAGES) else None

        self.assertNotIn(token, until("the agent has logged the requests", received_requests))
        self.assertEqual(page.context.cookies(), [])
        page.goto(self.cluster.url("/agents"))
        wait_for_view(page)
