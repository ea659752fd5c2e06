"""A2A agents with two replicas: the example with the official client, and conversations and updates with the official server."""

import json
import re
import time
from uuid import uuid4

from harness import until

from .gateway_case import HERE, MANAGERS, GatewayTest, deploy_example
from .sync_case import assert_sdk_answers_follow_saves, deploy_notes


class A2a(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.python("mcp2")
        cls.printed = deploy_example(cls.cluster, "a2a")

    def test_calls_about_a_task_reach_the_replica_that_has_it(self):
        expected = {
            "streamed": True,
            "ticket": "A ticket to Oslo",
            "states": ["TASK_STATE_COMPLETED", "TASK_STATE_CANCELED"],
            "tasks_in_context": 2,
        }
        for key in range(8):
            self.call("/travel/.well-known/agent-card.json", headers={"Quorate-Key": str(key)})
        for binding in ("JSONRPC", "HTTP+JSON"):
            with self.subTest(binding):
                seen = self.run_client("mcp2", "a2a_client.py", binding, "travel", *self.urls)
                self.assertEqual(seen, {"trips": [expected] * 24, "replicas": ["travel/1", "travel/2"], "unknown": "not found"})

    def test_the_card_names_the_gateway_that_served_it(self):
        self.assertIn(f"url: {self.urls[0]}/travel ", self.printed)
        for manager in MANAGERS:
            (entry,) = self.call("/", manager=manager).json["items"]
            base = f"{self.urls[manager - 1]}/travel"
            self.assertEqual(
                entry, {"name": "travel", "protocol": "a2a", "url": base, "card": f"{base}/.well-known/agent-card.json"}
            )
            card = self.call("/travel/.well-known/agent-card.json", manager=manager).json
            self.assertEqual([one["url"] for one in card["supportedInterfaces"]], [f"{base}/rpc", f"{base}/rest"])
            self.assertEqual(card["securitySchemes"], {"quorateToken": {"httpAuthSecurityScheme": {"scheme": "Bearer"}}})
        card = self.call("/.well-known/agent-card.json", headers={"Host": "travel.localhost:99"}).json
        self.assertEqual(card["supportedInterfaces"][0]["url"], "http://travel.localhost:99/rpc")


class Conversations(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.deploy_chat("1")

    @classmethod
    def deploy_chat(cls, version, wait=True):
        program = {"command": cls.python("mcp2"), "args": [str(HERE / "agents/a2a_chat.py")], "env": {"VERSION": version}}
        spec = {"replicas": 2, "stop_grace_seconds": 1, "drain_seconds": 600, "update": {"settle_seconds": 0}}
        cls.cluster.deploy("chat", wait=wait, expose={"protocol": "a2a"}, **program, **spec)

    def request(self, method, text, **ids):
        """The arguments of `call` for a message. The method's name selects the version and the binding."""
        message = {"messageId": uuid4().hex, "role": "ROLE_USER", "parts": [{"text": text}], **ids}
        if method.startswith("message:"):
            return f"/chat/rest/{method}", "POST", {"message": message}, {"A2A-Version": "1.0"}
        if method.startswith("message/"):
            message |= {"kind": "message", "role": "user", "parts": [{"kind": "text", "text": text}]}
        return self.rpc(method, message=message)

    def rpc(self, method, **params):
        version = {} if "/" in method else {"A2A-Version": "1.0"}
        return "/chat/rpc", "POST", {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}, version

    def start(self, method, text):
        """Starts conversations through the first manager until each replica has some, and returns their contexts."""
        contexts = {"chat/1": [], "chat/2": []}

        def start_one():
            reply = self.call(*self.request(method, text))
            contexts[reply.replica].append(re.search(r'"contextId": ?"([^"]+)"', reply.body.decode())[1])
            return all(len(started) >= 4 for started in contexts.values())

        until("both replicas have conversations", start_one)
        return [context for started in contexts.values() for context in started[:4]]

    def await_replicas(self, count, manager):
        def reached():
            return {self.call("/chat/", manager=manager).headers["Quorate-Target"] for _ in range(16)} - {None}

        until(f"manager {manager} reaches {count} replicas", lambda: len(reached()) == count)

    def scale(self, replicas):
        self.cluster.cli("agent", "scale", "chat", str(replicas))
        for manager in MANAGERS:
            self.await_replicas(replicas, manager)

    def assert_turn(self, turn, method, text, contexts, manager):
        for context in contexts:
            self.assertIn(
                f"turn {turn},", self.call(*self.request(method, text, contextId=context), manager=manager).body.decode()
            )

    def test_a_conversation_stays_with_its_replica_through_every_manager(self):
        for method in ("SendMessage", "SendStreamingMessage", "message:send", "message/send", "message/stream"):
            for text in ("hello", "task"):
                with self.subTest(method=method, text=text):
                    contexts = self.start(method, text)
                    for turn, manager in enumerate((2, 1), start=2):
                        self.assert_turn(turn, method, text, contexts, manager)

    def test_a_conversation_outlives_the_manager_that_began_it(self):
        contexts = self.start("SendMessage", "hello")
        self.configure(1)
        self.await_replicas(2, manager=1)
        self.assert_turn(2, "SendMessage", "hello", contexts, manager=1)

    def test_a_conversation_outlives_scaling_and_a_restart_of_every_manager(self):
        started = {method: self.start(method, "hello") for method in ("SendMessage", "message/send")}
        task = self.call(*self.request("SendMessage", "task")).json["result"]["task"]["id"]
        replies = [self.call(*self.request("SendMessage", "hello", referenceTaskIds=[task])) for _ in range(8)]
        referring = [reply.json["result"]["message"]["contextId"] for reply in replies]
        self.addCleanup(self.scale, 2)
        self.scale(3)
        for manager in MANAGERS:
            self.configure(manager)
        for manager in MANAGERS:
            self.await_replicas(3, manager)
        for method, contexts in started.items():
            with self.subTest(method):
                self.assert_turn(2, method, "hello", contexts, manager=1)
        with self.subTest("referenceTaskIds"):
            self.assert_turn(2, "SendMessage", "hello", referring, manager=1)

    def test_a_context_that_the_client_chose_stays_with_its_replica_when_the_agent_is_scaled(self):
        contexts = [f"trip-{number}" for number in range(24)]
        self.assert_turn(1, "SendMessage", "hello", contexts, manager=1)
        self.addCleanup(self.scale, 2)
        self.scale(3)
        self.assert_turn(2, "SendMessage", "hello", contexts, manager=2)

    def deploy_sleeper(self, name, **env):
        """Deploys two replicas that keep their files, as is the default, and that soon fall asleep."""
        program = {"command": self.python("mcp2"), "args": [str(HERE / "agents/a2a_chat.py")], "env": {"VERSION": "1", **env}}
        spec = {"replicas": 2, "on_disconnect": "exclusive", "sleep_after_seconds": 3}
        self.cluster.deploy(name, expose={"protocol": "a2a"}, wait=False, **program, **spec)

    def call_agent(self, name, request, **headers):
        _, method, body, version = request
        return self.call(f"/{name}/rpc", method, body, version | headers)

    def send_to(self, name, ordinal, text):
        """Starts a conversation at one replica, and returns the result."""
        replies = (self.call_agent(name, self.request("SendMessage", text), **{"Quorate-Key": str(key)}) for key in range(64))
        return next(reply for reply in replies if reply.replica == f"{name}/{ordinal}").json["result"]

    def await_sleep(self, name):
        until("both replicas sleep", lambda: self.cluster.client.agent(name).get("sleeping"))

    def count_sleepers(self, name):
        return sum(one.get("sleeping", False) for one in self.cluster.client.agent(name)["replicas"])

    def test_calls_wait_for_the_replica_whose_files_have_their_conversation_or_task(self):
        self.deploy_sleeper("diary", ON_DISK="1")
        self.send_to("diary", 1, "hello")
        # A call that may go to any replica wakes the first one, so only the second shows that it was searched for.
        task = self.send_to("diary", 2, "task")["task"]
        with self.subTest("a conversation"):
            self.await_sleep("diary")
            reply = self.call_agent("diary", self.request("SendMessage", "hello", contextId=task["contextId"]))
            self.assertEqual(
                (reply.replica, reply.json["result"]["message"]["parts"][0]["text"]), ("diary/2", "turn 2, version 1")
            )
        with self.subTest("a task"):
            self.await_sleep("diary")
            # The search gets 503 if a busy machine needs too long to wake the replica.
            replies = (self.call_agent("diary", self.rpc("GetTask", id=task["id"])) for _ in range(6))
            self.assertEqual(next(reply for reply in replies if reply.status != 503).json["result"]["id"], task["id"])
        with self.subTest("a new conversation needs only one replica"):
            self.await_sleep("diary")
            self.assertIn(b"turn 1,", self.call_agent("diary", self.request("SendMessage", "hello", contextId="trip")).body)
            self.assertGreaterEqual(self.count_sleepers("diary"), 1)

    def test_a_search_does_not_wake_replicas_that_have_never_written_a_file(self):
        self.deploy_sleeper("forgetful")
        for ordinal in (1, 2):
            self.send_to("forgetful", ordinal, "hello")
        self.await_sleep("forgetful")
        self.assertEqual(self.call_agent("forgetful", self.rpc("GetTask", id="unknown")).json["error"]["code"], -32001)
        self.assertGreaterEqual(self.count_sleepers("forgetful"), 1)

    def test_a_conversation_returns_to_its_sleeping_replica_before_that_has_written_a_file(self):
        self.deploy_sleeper("blank")
        context = self.send_to("blank", 2, "hello")["message"]["contextId"]
        self.await_sleep("blank")
        self.assertEqual(self.call_agent("blank", self.request("SendMessage", "hello", contextId=context)).replica, "blank/2")

    def test_a_task_and_its_context_belong_to_their_caller(self):
        task = self.call(*self.request("SendMessage", "task")).json["result"]["task"]
        own, context, bob = task["id"], task["contextId"], self.caller("bob", "chat")
        hook = {"taskId": own, "url": "http://localhost/hook"}
        calls = [
            *(self.rpc(method, id=own) for method in ("GetTask", "CancelTask", "SubscribeToTask", "tasks/get")),
            self.rpc("CreateTaskPushNotificationConfig", **hook),
            self.request("SendMessage", "hello", taskId=own),
            self.request("SendStreamingMessage", "hello", referenceTaskIds=[own]),
        ]
        version = {"A2A-Version": "1.0"}
        # After its restart, this manager knows nothing about the task.
        self.configure(2)
        until("it serves", lambda: "result" in self.call(*self.rpc("GetTask", id=own), manager=2).json)
        for manager in MANAGERS:
            as_bob = {"token": bob, "manager": manager}
            unknown = self.call(*self.rpc("GetTask", id="unknown"), **as_bob).json
            self.assertEqual(unknown["error"]["code"], -32001)
            for call in calls:
                self.assertEqual(self.call(*call, **as_bob).json, unknown, call)
            for path, method in ((f"tasks/{own}", "GET"), (f"t%61sks/{own}:cancel", "POST"), (f"tasks/{own}:subscribe", "GET")):
                self.assertEqual(self.call(f"/chat/rest/{path}", method, None, version, **as_bob).status, 404, path)
            for params in ({}, {"contextId": context}):
                listed = self.call(*self.rpc("ListTasks", **params), **as_bob).json["result"]
                self.assertEqual((listed["tasks"], listed["totalSize"]), ([], 0))
            self.assertEqual(self.call(f"/chat/rest/tasks/{own}", headers=version, manager=manager).json["id"], own)
        encoded = json.dumps(calls[0][2]).encode("utf-16")
        self.assertEqual(self.call("/chat/rpc", "POST", encoded, version, token=bob).status, 400)
        self.assertIn(b"turn 1,", self.call(*self.request("SendMessage", "hello", contextId=context), token=bob).body)
        self.assert_turn(2, "SendMessage", "hello", [context], manager=3)

    def test_callers_that_choose_the_same_context_id_have_separate_conversations(self):
        tokens = (self.token, self.caller("eve", "chat"))
        for turn, manager in enumerate(MANAGERS, start=1):
            for token in tokens:
                reply = self.call(*self.request("SendMessage", "hello", contextId="trip"), token=token, manager=manager)
                message = reply.json["result"]["message"]
                self.assertEqual((message["contextId"], message["parts"][0]["text"][:6]), ("trip", f"turn {turn}"))

    def test_an_anonymous_caller_reaches_only_the_context_whose_id_it_has(self):
        program = {"command": self.python("mcp2"), "args": [str(HERE / "agents/a2a_chat.py")], "env": {"VERSION": "1"}}
        self.cluster.deploy("open", expose={"protocol": "a2a", "auth": "none"}, **program)

        def call(request, token=None):
            return self.call("/open/rpc", *request[1:], token=token)

        own, _, private = (call(self.request("SendMessage", "task"), token).json["result"]["task"] for token in (None, None, ""))
        self.assertEqual(call(self.rpc("GetTask", id=own["id"])).json["result"]["id"], own["id"])
        self.assertEqual(call(self.rpc("GetTask", id=private["id"])).json["error"]["code"], -32001)
        listed = call(self.rpc("ListTasks", contextId=own["contextId"])).json["result"]["tasks"]
        self.assertEqual([task["id"] for task in listed], [own["id"]])
        self.assertEqual(call(self.rpc("ListTasks")).status, 403)
        self.assertEqual(call(self.request("SendMessage", "hello", contextId="1")).status, 400)

    def test_with_sync_a_reply_follows_the_save_of_its_write(self):
        for kind in ("a2a", "a2a-stream"):
            with self.subTest(kind):
                deploy_notes(self, f"notes-{kind}", "a2a")
                assert_sdk_answers_follow_saves(self, f"notes-{kind}", kind)

    def test_a_call_in_flight_survives_an_update(self):
        release = self.cluster.home / "release"
        with self.stream(*self.request("SendStreamingMessage", str(release))) as stream:
            events = (json.loads(line.removeprefix(b"data:"))["result"] for line in stream if line.startswith(b"data:"))
            task = next(events)["task"]
            self.deploy_chat("2", wait=False)
            index = int(stream.headers["Quorate-Target"][-1]) - 1
            until("its replica drains", lambda: self.cluster.client.agent("chat")["replicas"][index]["state"] == "stopping")
            # Without the drain, the process would be killed after twice its stop grace.
            time.sleep(3)
            for manager in MANAGERS:
                found = self.call(*self.rpc("GetTask", id=task["id"]), manager=manager).json
                self.assertEqual(found["result"]["status"]["state"], "TASK_STATE_WORKING")
            self.assertNotEqual(self.call(*self.request("SendMessage", "hello")).replica, stream.headers["Quorate-Target"])
            release.touch()
            *_, answer, end = events
        self.assertEqual(answer["artifactUpdate"]["artifact"]["parts"], [{"text": "turn 1, version 1"}])
        self.assertEqual(end["statusUpdate"]["status"]["state"], "TASK_STATE_COMPLETED")
        self.deploy_chat("2")
        self.assertIn(b"version 2", self.call(*self.request("SendMessage", "hello")).body)
