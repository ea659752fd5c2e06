"""An agent's followed output and its terminal."""

import re

from harness import until
from harness.browser import DashboardTest, Locator, Page, expect

# Prints the lines that a test appends to its file, so that the test decides what is printed and when.
PRINTER = 'echo "replica $QUORATE_REPLICA"; exec tail -n +1 -s 0.1 -f "$0"'

# Prints the bytes that it receives, in hex, up to a `q`.
KEY_ECHO = """
import os, sys, tty
tty.setraw(0)
os.write(1, sys.argv[1].encode().replace(b"E", b"\\x1b") + b"ready\\r\\n")
data = b""
while not data.endswith(b"q"):
    data += os.read(0, 4096)
os.write(1, b"got " + data[:-1].hex().encode() + b".\\r\\n")
"""


def lines(page: Page) -> Locator:
    return page.get_by_role("log").locator("[data-source=stdout] > span")


def screen(page: Page) -> Locator:
    return page.get_by_role("application", name="Terminal")


class AgentStreams(DashboardTest):
    populated = False

    def printer(self, name: str, replicas: int = 1) -> None:
        self.print(name, "")
        self.cluster.deploy(name, command="sh", args=["-c", PRINTER, str(self.cluster.home / name)], replicas=replicas)
        self.addCleanup(self.client.remove, name)

    def print(self, name: str, text: str) -> None:
        with (self.cluster.home / name).open("a") as file:
            file.write(text)

    def test_output_follows_the_chosen_replica_and_continues_after_a_stop(self) -> None:
        self.printer("pair", replicas=2)
        page = self.open("/agents/pair/output", role="operator")
        self.print("pair", "\x1b[32mgreen\x1b[0m\r\n" + "x" * 20_000 + "\n")
        expect(lines(page)).to_have_text(["replica 1", "green", "x" * 20_000])
        page.get_by_label("Replica", exact=True).select_option("2")
        expect(lines(page).first).to_have_text("replica 2")
        expect(page.locator(".command code")).to_have_text("quorate agent logs pair --replica 2 --follow")
        self.assert_command_parses(page.locator(".command code").inner_text())
        self.cluster.cli("agent", "stop", "pair", "--wait")
        expect(page.get_by_text("Ended", exact=True)).to_be_visible()
        self.cluster.cli("agent", "start", "pair")
        expect(lines(page).filter(has_text="replica 2")).to_have_count(2)
        page.get_by_label("Placement").select_option(label="Previous placement")
        expect(page.get_by_text("Ended", exact=True)).to_be_visible()
        expect(lines(page).filter(has_text="replica 2")).to_have_count(1)

    def test_output_is_searched_paused_and_bounded(self) -> None:
        self.printer("busy")
        self.print("busy", "".join(f"line {number}{' Error(a)' * (number % 100 == 0)}\n" for number in range(1, 301)))
        page = self.open("/agents/busy/output", role="operator")
        expect(lines(page).last).to_have_text("line 300 Error(a)")
        expect(lines(page).last).to_be_in_viewport()

        # A resize does not pause the output, even if a scroll event is pending.
        page.get_by_role("log").evaluate(
            "(log) => { log.style.height = log.style.minHeight = '100px'; log.dispatchEvent(new Event('scroll')); }"
        )
        expect(lines(page).last).to_be_in_viewport()
        expect(page.get_by_text("Following", exact=True)).to_be_visible()
        page.get_by_role("log").evaluate("(log) => { log.style.height = log.style.minHeight = ''; }")

        search = page.get_by_label("Search the output")
        search.fill("error(")
        expect(page.locator("mark")).to_have_text(["Error("] * 3)
        for _ in range(3):
            search.press("Enter")
        expect(page.get_by_text("1 of 3 lines")).to_be_visible()
        expect(page.get_by_text("line 100 Error(a)")).to_be_in_viewport()
        page.get_by_role("button", name="Only matches").click()
        expect(lines(page)).to_have_count(3)
        search.fill("")
        page.get_by_role("button", name="Follow").click()
        expect(lines(page).last).to_be_in_viewport()

        page.get_by_role("log").hover()
        page.mouse.wheel(0, -500)
        expect(page.get_by_text("Paused", exact=True)).to_be_visible()
        self.print("busy", "".join(f"more {number}\n" for number in range(1, 6001)))
        follow = page.get_by_role("button", name="Follow (6,000 new)")
        expect(follow).to_be_visible()
        expect(lines(page)).to_have_count(301)
        follow.click()
        expect(lines(page).last).to_have_text("more 6000")
        expect(lines(page).first).to_have_text("more 1001")
        with page.expect_download() as download:
            page.get_by_role("button", name="Download these lines").click()
        self.assertEqual(len(download.value.path().read_text().splitlines()), 5000)

    # Tests run in the order of their names. This one is last, because the runners reconnect after it.
    def test_when_its_manager_dies_output_resumes_without_a_gap_or_a_repeat(self) -> None:
        self.printer("steady")
        page = self.open("/agents/steady/output", role="operator", manager=3)
        self.print("steady", "before\n")
        expect(lines(page)).to_have_text(["replica 1", "before"])
        self.expect_connection_errors()
        self.expect_status(503)
        self.addCleanup(until, "the cluster is healthy", lambda: self.client.api("GET", "cluster/health?checks=basic")["healthy"])
        self.addCleanup(self.cluster.start, "manager-3")
        self.cluster.kill("manager-3")
        self.print("steady", "after\n")
        expect(lines(page)).to_have_text(["replica 1", "before", "after"])

    def connect(self, page: Page, command: str) -> None:
        page.get_by_label("Command", exact=True).fill(command)
        page.get_by_role("button", name="Connect").click()
        expect(page.get_by_label("Terminal input")).to_be_focused()

    def test_terminal_runs_a_shell_resizes_and_is_left_by_keyboard(self) -> None:
        self.printer("shell", replicas=2)
        page = self.open("/agents/shell/terminal?replica=2", role="operator")
        expect(page.locator(".command code")).to_have_text("quorate agent exec -it shell --replica 2 -- sh")
        self.assert_command_parses(page.locator(".command code").inner_text())
        self.connect(page, "sh")
        page.keyboard.type("printf '\\033[31mred %s\\033[0m\\n' $QUORATE_REPLICA\n")
        expect(screen(page).get_by_text("red 2", exact=True)).to_have_css("color", "rgb(255, 123, 128)")
        self.assert_accessible(page)

        def columns(label: str) -> int:
            page.keyboard.type(f"echo {label}=$(stty size)\n")
            return int(screen(page).get_by_text(re.compile(rf"{label}=\d+ \d+")).inner_text().split()[-1])

        wide = columns("wide")
        page.set_viewport_size({"width": 1000, "height": 800})
        attempts = iter(range(1000))
        until("the terminal is narrower", lambda: columns(f"narrow{next(attempts)}") < wide - 30)

        page.keyboard.type("sh -c 'echo $((6 * 7)) waiting; exec sleep 3600'\n")
        expect(screen(page)).to_contain_text("42 waiting")
        page.keyboard.press("Control+c")
        page.keyboard.type("echo status=$?; seq 1000 1100\n")
        expect(screen(page)).to_contain_text("status=130")
        expect(screen(page).get_by_text("1100", exact=True)).to_be_in_viewport()

        page.keyboard.press("Shift+Escape")
        expect(page.get_by_role("button", name="Disconnect")).to_be_focused()
        screen(page).click()
        page.keyboard.type("exit 3\n")
        expect(page.get_by_text("Exited with 3")).to_be_visible()
        expect(page.get_by_role("button", name="Connect")).to_be_focused()
        records = self.client.api("GET", "audit", operation="agents.exec", object="shell")["items"]
        self.assertEqual([record["token_name"] for record in records], ["operator"])

    def test_terminal_encodes_keys_pastes_and_composed_text(self) -> None:
        self.printer("keys")
        script = self.cluster.home / "key_echo.py"
        script.write_text(KEY_ECHO)
        page = self.open("/agents/keys/terminal", role="operator")
        keys = {
            "Control+k": "\x0b",
            "Control+[": "\x1b",
            "Control+Space": "\x00",
            "Alt+b": "\x1bb",
            "Tab": "\t",
            "Shift+Tab": "\x1b[Z",
            "Escape": "\x1b",
            "Backspace": "\x7f",
            "Enter": "\r",
            "ArrowUp": "\x1b[A",
            "Control+ArrowLeft": "\x1b[1;5D",
            "Delete": "\x1b[3~",
            "F2": "\x1bOQ",
            "/": "/",
        }
        self.connect(page, f"python3 {script} plain-")
        expect(screen(page)).to_contain_text("ready")
        for key in [*keys, "q"]:
            page.keyboard.press(key)
        expect(screen(page)).to_contain_text(f"got {''.join(keys.values()).encode().hex()}.")
        expect(page.get_by_text("Exited with 0")).to_be_visible()

        # This program turns on application cursor keys and bracketed paste.
        self.connect(page, f"python3 {script} 'E[?1hE[?2004h'")
        expect(screen(page)).to_contain_text("ready")
        page.keyboard.press("ArrowUp")
        page.evaluate("text => navigator.clipboard.writeText(text)", "a\nb\x1b[201~")
        page.keyboard.press("Control+Shift+V")
        input_method = page.context.new_cdp_session(page)
        for draft in ("に", "にほん"):
            input_method.send("Input.imeSetComposition", {"text": draft, "selectionStart": 1, "selectionEnd": 1})
        input_method.send("Input.insertText", {"text": "日本"})
        page.keyboard.press("q")
        expected = "\x1bOA" + "\x1b[200~a\rb[201~\x1b[201~" + "日本"
        expect(screen(page)).to_contain_text(f"got {expected.encode().hex()}.")

    def test_terminal_explains_a_missing_program_and_a_stopped_replica(self) -> None:
        self.printer("idle")
        page = self.open("/agents/idle/terminal", role="operator")
        page.get_by_label("Command", exact=True).fill("no-such-program")
        page.get_by_role("button", name="Connect").click()
        expect(page.get_by_role("main").get_by_role("alert")).to_contain_text("no-such-program")
        self.cluster.cli("agent", "stop", "idle", "--wait")
        page.reload()
        expect(page.get_by_text("This replica has no process")).to_be_visible()
        expect(page.get_by_role("button", name="Connect")).to_be_disabled()
