"""Mailboxes, traffic, topics, dead letters and sending."""

import json
import re
from typing import Any

from harness import until
from harness.browser import Locator, Page, expect
from harness.population import SHOP

from quorate import Outgoing

from .actions import ActionTest, choose, row

LARGE_NUMBER = 9007199254740993


def result(page: Page) -> Locator:
    return page.get_by_role("status", name="Result")


class Messages(ActionTest):
    # On a busy machine, a request would wait behind the standard population's stream of orders.
    populated = False
    runners = 1

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.cluster.deploy_script("shop-worker", SHOP, "worker")
        cls.cluster.deploy("shop-mailer", wait=False, constraints="zone=nowhere")
        for number in range(5):
            cls.client.send("shop-mailer", number)
        for item in ("lamp", "invalid"):
            cls.client.send("shop-worker", {"item": item})
        until("the worker has rejected an order", lambda: cls.client.dead_letters("shop-worker"))

    def inbox(self, name: str) -> Any:
        inbox = self.client.inbox(name, subscribe=[])
        self.addCleanup(self.client.purge_dead_letters, all=True, name=name)
        self.addCleanup(inbox.delete)
        return inbox

    def receive(self, inbox: Any) -> Any:
        message = until("a message arrives", lambda: inbox.receive(1, 1))[0]
        inbox.ack(message)
        return message

    def dead_letters(self, name: str, *payloads: object) -> list[int]:
        """Makes a dead letter of each payload in a new inbox, and returns their numbers."""
        inbox = self.inbox(name)
        for payload in payloads:
            self.client.send(f"inbox:{name}", payload)
            inbox.nack(*until("a message arrives", lambda: inbox.receive(1, 1)), dead=True, reason="unreadable")
        return [letter["number"] for letter in self.client.dead_letters(name)]

    def send(self, page: Page, command: str) -> None:
        expect(page.locator(".command code")).to_have_text(command)
        self.assert_command_parses(command)
        page.get_by_role("button", name="Send", exact=True).click()

    def test_a_mailbox_shows_its_depth_and_age_and_is_purged(self) -> None:
        self.inbox("backlog")
        for number in range(7):
            self.client.send("inbox:backlog", number)
        page = self.open("/messages", role="operator")
        expect(row(page, "shop-mailer").get_by_role("cell").nth(3)).to_have_text("5")
        expect(row(page, "shop-mailer").get_by_role("cell").nth(5)).to_have_text(re.compile(r"^\d+[sm]$"))
        choose(page, "Actions for inbox:backlog", "Purge")
        expect(page.get_by_role("dialog")).to_contain_text("(now 7)")
        self.submit(page, "Purge", "quorate hub mailbox purge inbox:backlog")
        expect(page.get_by_text("Dropped 7 messages")).to_be_visible()
        self.assertEqual(self.client.mailboxes("backlog")[0]["waiting"], 0)
        self.assertEqual(self.client.mailboxes("shop-mailer")[0]["waiting"], 5)

    def test_a_viewer_sees_traffic_and_no_payload(self) -> None:
        page = self.open("/messages", role="viewer")
        tabs = page.get_by_role("navigation", name="Messages").get_by_role("link")
        expect(tabs).to_have_text(["Mailboxes", "Traffic", "Topics"])
        expect(row(page, "shop-mailer").get_by_role("button")).to_have_count(0)
        self.visit(page, "/messages/traffic?q=shop-worker&minutes=15")
        expect(row(page, "shop-worker").filter(has_text="topic:shop.sold")).to_contain_text(re.compile(r"\d/s"))
        expect(page.locator(".flow-column").first).to_contain_text("operator:admin")
        expect(page.locator(".flow-column").last).to_contain_text("topic:shop.sold")
        expect(page.locator(".flow > svg path")).to_have_count(page.locator("tbody tr").count())
        page.get_by_label("Sender or receiver").fill("nobody")
        expect(page.get_by_text("Nothing matches")).to_be_visible()
        self.visit(page, "/messages/topics?topic=shop.sold")
        expect(page.get_by_label("Topic pattern")).to_have_count(0)
        self.visit(page, "/messages/dead-letters")
        expect(page.get_by_role("main")).to_contain_text("needs the operator role")

    def test_a_topic_is_watched_paused_and_bounded(self) -> None:
        self.addCleanup(self.client.inbox("reader", subscribe=["news.>"]).delete)
        self.addCleanup(self.client.purge_mailbox, "inbox:reader")
        page = self.open("/messages/topics", role="operator")
        expect(row(page, "news.>")).to_contain_text("inbox:reader")
        page.get_by_role("link", name="news.>").click()
        expect(page.get_by_text("Following", exact=True)).to_be_visible()
        self.assert_command_parses(page.locator(".command code").inner_text())
        for payload in ({"id": LARGE_NUMBER}, b"\x00\xff", "x" * 100_000):
            self.client.send("topic:news.today", payload)
        payloads = page.get_by_role("table", name="Messages").locator("td.wide")
        expect(payloads).to_have_text(["Large payload, 97.7 KiB", "Binary, 2 B", f'{{"id":{LARGE_NUMBER}}}'])
        page.get_by_role("button", name="View").nth(1).click()
        expect(page.get_by_role("group", name="Payload")).to_contain_text("00 ff")
        page.keyboard.press("Escape")

        page.get_by_role("button", name="Pause").click()
        self.client.batch(Outgoing("topic:news.today", f"item {number}") for number in range(1, 251))
        expect(page.get_by_text("253 messages seen")).to_be_visible()
        expect(payloads).to_have_count(3)
        page.get_by_role("button", name="Follow").click()
        expect(payloads).to_have_text([f"item {number}" for number in range(250, 50, -1)])

        self.expect_status(400)
        page.get_by_label("Topic pattern").fill("news..x")
        page.keyboard.press("Enter")
        expect(page.get_by_role("main").get_by_role("alert")).to_contain_text("news..x")

    def test_a_dead_letter_shows_a_binary_or_huge_payload(self) -> None:
        binary, huge = bytes(range(256)) * 8, "0123456789" * 300_000
        numbers = self.dead_letters("odd", binary, huge)
        page = self.open("/messages/dead-letters?name=odd", role="operator")
        expect(page.locator("td.wide")).to_have_text(["Binary, 2 KiB", "Large payload, 2.86 MiB"])
        notes = ("1,024 of 2,048 bytes", "65,536 of 3,000,000 characters")
        for number, content, note in zip(numbers, (binary, huge.encode()), notes, strict=True):
            page.get_by_role("link", name=f"Dead letter {number}").click()
            expect(page.get_by_text(f"Showing the first {note}")).to_be_visible()
            expect(page.get_by_text("unreadable")).to_be_visible()
            with page.expect_download() as download:
                page.get_by_role("button", name="Download").click()
            self.assertEqual(download.value.path().read_bytes(), content)
        self.assert_accessible(page)

    def test_dead_letters_are_resent_and_purged_one_by_one_and_by_name(self) -> None:
        def counts(name: str) -> tuple[int, int]:
            mailbox = self.client.mailboxes(name)[0]
            return mailbox["waiting"], mailbox["dead_letters"]

        first, second, *_ = self.dead_letters("retried", "a", "b", "c", "d")
        self.dead_letters("dropped", "e", "f")
        page = self.open(f"/messages/dead-letters?name=retried&number={first}", role="operator")
        page.get_by_role("button", name="Resend", exact=True).click()
        self.submit(page, "Resend", f"quorate hub dead-letters resend {first}")
        self.assertEqual(counts("retried"), (1, 3))
        choose(page, f"Actions for dead letter {second}", "Purge")
        self.submit(page, "Purge", f"quorate hub dead-letters purge {second}")
        self.assertEqual(counts("retried"), (1, 2))
        page.get_by_role("button", name="Resend all").click()
        self.submit(page, "Resend all", "quorate hub dead-letters resend --all --name retried")
        self.assertEqual(counts("retried"), (3, 0))
        page.get_by_label("Agent or inbox name").fill("dropped")
        page.keyboard.press("Enter")
        page.get_by_role("button", name="Purge all").click()
        self.submit(page, "Purge all", "quorate hub dead-letters purge --all --name dropped")
        self.assertEqual(counts("dropped"), (0, 0))
        self.assertEqual(len(self.client.dead_letters("shop-worker")), 1)

    def test_send_text_json_and_a_binary_file(self) -> None:
        inbox = self.inbox("desk")
        page = self.open("/messages/send?to=inbox:desk", role="operator")
        payload = page.get_by_label("Payload", exact=True)
        payload.fill("-it's text")
        self.send(page, "quorate hub send inbox:desk -- '-it'\\''s text'")
        expect(result(page)).to_contain_text("accepted for 1 mailbox")
        self.assertEqual(self.receive(inbox).payload, "-it's text")

        page.get_by_label("Format").select_option("json")
        page.get_by_role("button", name="Send", exact=True).click()
        expect(result(page)).to_contain_text("not valid JSON")
        payload.fill(f"[{LARGE_NUMBER}]")
        page.get_by_text("More options").click()
        page.get_by_label("Priority").select_option("high")
        page.get_by_label("Ordering key").fill("k")
        page.get_by_label("Headers").fill("a=b=c")
        options = "--priority high --key k --header a=b=c"
        self.send(page, f"quorate hub send inbox:desk --json {options} '[{LARGE_NUMBER}]'")
        message = self.receive(inbox)
        self.assertEqual((message.payload, message.priority, message.key), ([LARGE_NUMBER], "high", "k"))
        self.assertEqual(message.headers, {"a": "b=c"})

        file = self.cluster.home / "image.bin"
        file.write_bytes(bytes(range(256)) * 1000)
        page.get_by_label("Or send a file").set_input_files(file)
        self.send(page, f"quorate hub send inbox:desk {options} --file ./image.bin")
        self.assertEqual(self.receive(inbox).payload, file.read_bytes())

        page.get_by_role("button", name="Remove file").click()
        page.get_by_label("Or send a file").set_input_files({"name": "big", "mimeType": "a/b", "buffer": bytes(9 << 20)})
        page.get_by_role("button", name="Send", exact=True).click()
        expect(result(page)).to_contain_text("the limit is 8 MiB")

    def test_a_message_whose_response_was_lost_is_not_sent_twice(self) -> None:
        def lose_response(route: Any) -> None:
            body = route.request.post_data_json
            self.client.api("POST", "hub/send", body | {"id": route.request.headers["idempotency-key"]})
            route.abort()

        self.inbox("once")
        self.expect_connection_errors()
        page = self.open("/messages/send?to=inbox:once")
        page.route("**/hub/send", lose_response, times=1)
        page.get_by_role("button", name="Send", exact=True).click()
        expect(result(page)).to_contain_text("The outcome is unknown")
        page.get_by_role("button", name="Send", exact=True).click()
        expect(result(page)).to_contain_text("It had already been sent")
        self.assertEqual(self.client.mailboxes("once")[0]["waiting"], 1)

    def test_a_request_shows_its_reply_or_why_there_is_none(self) -> None:
        page = self.open("/messages/send", role="operator")
        page.get_by_label("To", exact=True).fill("shop-worker")
        page.get_by_label("Kind").select_option("request")
        page.get_by_label("Payload", exact=True).fill("ping")
        page.get_by_label("Seconds to wait").fill("60")
        self.send(page, "quorate hub request shop-worker --wait 60s ping")
        self.assertEqual(json.loads(result(page).get_by_role("group", name="Payload").inner_text()), {"echo": "ping"})

        self.expect_status(404, 504)
        page.get_by_label("To", exact=True).fill("silent")
        page.get_by_role("button", name="Send", exact=True).click()
        expect(result(page).get_by_role("alert")).to_contain_text("silent")
        self.inbox("silent")
        page.get_by_label("To", exact=True).fill("inbox:silent")
        page.get_by_label("Seconds to wait").fill("1")
        page.get_by_role("button", name="Send", exact=True).click()
        expect(result(page)).to_contain_text("No reply arrived in time")
