"""The assistant example in Chromium, with the official `openai` client and a model server that the test controls."""

import json
import select
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Empty, Queue

from harness import PATIENCE, until
from harness.browser import DashboardTest, expect

from .gateway_case import configure_gateway, deploy_example, gateway_urls

FINISH, BREAK = object(), object()

completions = Queue()


class Completion(BaseHTTPRequestHandler):
    """One call of the model. It streams the pieces that the test passes to `say`."""

    def do_POST(self):
        self.asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.pieces, self.is_abandoned = Queue(), False
        self.send_response_only(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        completions.put(self)
        while not select.select([self.connection], [], [], 0)[0]:
            try:
                piece = self.pieces.get(timeout=0.05)
            except Empty:
                continue
            if piece is BREAK:
                return
            choice = {"delta": {}, "finish_reason": "stop"} if piece is FINISH else {"delta": {"content": piece}}
            self.wfile.write(f"data: {json.dumps({'choices': [choice]})}\n\n".encode())
            if piece is FINISH:
                self.wfile.write(b"data: [DONE]\n\n")
                return
        self.is_abandoned = True

    def say(self, *pieces):
        for piece in pieces:
            self.pieces.put(piece)


class Assistant(DashboardTest):
    populated = False
    runners = 2

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.model = ThreadingHTTPServer(("127.0.0.1", 0), Completion)
        threading.Thread(target=cls.model.serve_forever, daemon=True).start()
        cls.addClassCleanup(cls.model.server_close)
        cls.addClassCleanup(cls.model.shutdown)
        # Without a domain, the page stays below its prefix.
        configure_gateway(cls.cluster, 1)
        cls.url = f"{gateway_urls(cls.cluster)[0]}/chat/"
        cls.deploy("first")

    @classmethod
    def deploy(cls, model):
        server = f"OPENAI_BASE_URL=http://127.0.0.1:{cls.model.server_port}/v1"
        deploy_example(cls.cluster, "assistant", "--env", server, "--env", f"OPENAI_MODEL={model}")

    def setUp(self):
        super().setUp()
        self.problems.allow_host(self.url)
        self.page = self.new_page()
        self.page.goto(self.url)

    def tearDown(self):
        super().tearDown()
        self.assertTrue(completions.empty(), "the model was called once more")

    def send(self, text):
        self.page.get_by_label("Message").fill(text)
        self.page.get_by_role("button", name="Send").click()

    def shows(self, *turns):
        expect(self.page.get_by_role("log").locator("p")).to_have_text(list(turns))

    def begin(self):
        """Asks a question, and returns the call of the model when the page shows the first piece."""
        self.send("Count")
        completion = completions.get(timeout=PATIENCE)
        completion.say("One")
        self.shows("Count", "One")
        return completion

    def test_an_answer_is_streamed_as_text_and_joins_the_history(self):
        self.begin().say(", <b>zwölf</b>", FINISH)
        expect(self.page.get_by_role("button", name="Send")).to_be_visible()
        self.page.reload()
        self.shows("Count", "One, <b>zwölf</b>")
        self.assert_accessible(self.page)
        self.send("More")
        second = completions.get(timeout=PATIENCE)
        second.say("No", FINISH)
        self.assertEqual([one["content"] for one in second.asked["messages"][1:]], ["Count", "One, <b>zwölf</b>", "More"])
        self.send("Forget me")
        expect(self.page.get_by_role("status")).to_contain_text("deleted")
        self.shows()

    def test_the_page_works_on_its_own_host(self):
        with_domain = gateway_urls(self.cluster)[1]
        own = with_domain.replace("127.0.0.1", "chat.localhost")
        self.problems.allow_host(with_domain)
        self.problems.allow_host(own)
        self.page.goto(f"{with_domain}/chat/")
        expect(self.page).to_have_url(f"{own}/")
        self.begin().say(", two", FINISH)
        self.shows("Count", "One, two")

    def test_stop_ends_the_call_of_the_model_and_keeps_nothing(self):
        completion = self.begin()
        self.page.get_by_role("button", name="Stop").click()
        expect(self.page.get_by_role("status")).to_have_text("Stopped.")
        expect(self.page.get_by_label("Message")).to_have_value("Count")
        until("the model's connection is closed", lambda: completion.is_abandoned)
        self.shows()
        self.begin().say(FINISH)

    def test_a_reload_joins_the_running_answer(self):
        completion = self.begin()
        self.page.reload()
        expect(self.page.get_by_role("button", name="Stop")).to_be_visible()
        completion.say(", two", FINISH)
        self.shows("Count", "One, two")

    def test_the_output_of_a_failed_attempt_is_replaced(self):
        self.begin().say(BREAK)
        again = completions.get(timeout=PATIENCE)
        again.say("Eins")
        self.shows("Count", "Eins")
        again.say(FINISH)

    def test_a_reminder_appears_by_itself(self):
        self.send("Remind me in 2 seconds to rest")
        self.shows("Remind me in 2 seconds to rest", "I will remind you to rest.", "It is time to rest.")

    def test_an_update_breaks_no_answer(self):
        completion = self.begin()
        with ThreadPoolExecutor() as pool:
            update = pool.submit(self.deploy, "second")
            self.wait_for_long_drain()
            completion.say(", two")
            self.shows("Count", "One, two")
            completion.say(", three", FINISH)
            self.shows("Count", "One, two, three")
            update.result()
        self.send("More")
        later = completions.get(timeout=PATIENCE)
        later.say(FINISH)
        self.assertEqual(later.asked["model"], "second")

    def wait_for_long_drain(self):
        """Waits until one replica has been stopping for longer than the default stop grace, which an idle one never is."""
        since = {}

        def has_outlasted_the_grace():
            now, replicas = time.monotonic(), self.client.agent("chat")["replicas"]
            return any(now - since.setdefault(one["ordinal"], now) > 11 for one in replicas if one["state"] == "stopping")

        until("a replica drains", has_outlasted_the_grace)
