"""Versions 1 and 2 of the official MCP clients and servers, over HTTP and behind the bridge, with two replicas each."""

import json
import re
import subprocess
import time

from harness import has_exited, until

from .gateway_case import HERE, MANAGERS, GatewayTest, deploy_example
from .sync_case import assert_sdk_answers_follow_saves, deploy_notes

STATELESS, WITH_SESSIONS = "2026-07-28", "2025-11-25"
ACCEPT = {"Accept": "application/json, text/event-stream"}
HELLO = {"protocolVersion": WITH_SESSIONS, "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
META = {"io.modelcontextprotocol/protocolVersion": STATELESS, "io.modelcontextprotocol/clientCapabilities": {}}


def rpc(method, params=None):
    return {"jsonrpc": "2.0", "id": "mine", "method": method, "params": params or {}}


class Mcp(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for name, protocol in (("old", "mcp"), ("old-stdio", "mcp-stdio")):
            program = {"command": cls.python("mcp1"), "args": [str(HERE / "agents/mcp1_server.py"), protocol]}
            cls.cluster.deploy(name, **program, expose={"protocol": protocol}, replicas=2)
        cls.printed = deploy_example(cls.cluster, "mcp")

    def post(self, agent, message, headers=None, **options):
        return self.call(f"/{agent}/mcp", "POST", message, ACCEPT | (headers or {}), **options)

    def output(self, agent):
        return [line["text"] for line in self.cluster.client.logs(agent)]

    def begin(self, agent):
        """Returns the header of a new session, and its replica."""
        reply = self.post(agent, rpc("initialize", HELLO))
        session = {"Mcp-Session-Id": reply.headers["Mcp-Session-Id"]}
        self.assertEqual(self.post(agent, {"jsonrpc": "2.0", "method": "notifications/initialized"}, session).status, 202)
        return session, reply.replica

    def test_each_client_works_with_each_server_through_every_manager(self):
        self.assertIn(f"url: {self.urls[0]}/tools/mcp ", self.printed)
        expected = [
            {
                "tools": ["add", "count", "order"],
                "results": [str(number + 10), f"counted to {number}", "ordered tea", "ordered ink", "ordered jam"],
                "progress": list(range(1, number + 1)),
            }
            for number in (1, 2, 3)
        ]
        for agent in ("tools", "tools-stdio", "old", "old-stdio"):
            for sdk, mode in (("mcp1", "legacy"), ("mcp2", "legacy"), ("mcp2", "auto")):
                with self.subTest(agent=agent, sdk=sdk, mode=mode):
                    seen = self.run_client(sdk, "mcp_client.py", mode, agent, *self.urls)
                    self.assertEqual(seen["clients"], expected)
                    is_stateless = mode == "auto" and agent.startswith("tools")
                    self.assertEqual(seen["version"], STATELESS if is_stateless else WITH_SESSIONS)
                    if is_stateless:
                        self.assertEqual(seen["replicas"], [f"{agent}/1", f"{agent}/2"])

    def test_a_session_stays_with_its_replica_and_gets_404_when_that_is_gone(self):
        for agent in ("old", "old-stdio"):
            session, replica = self.begin(agent)
            answered = {self.post(agent, rpc("ping"), session, manager=manager).replica for manager in MANAGERS * 4}
            self.assertEqual(answered, {replica})
            self.cluster.cli("agent", "migrate", agent, "--replica", replica[-1])
            for manager in MANAGERS:
                self.assertEqual(self.post(agent, rpc("ping"), session, manager=manager).status, 404)
            self.assertEqual(self.post(agent, rpc("ping"), self.begin(agent)[0]).status, 200)

    def test_an_unknown_or_ended_session_gets_404(self):
        session, _ = self.begin("tools-stdio")
        tag = session["Mcp-Session-Id"].partition(".")[0]
        self.assertEqual(self.call("/tools-stdio/mcp", "DELETE", headers=session).status, 200)
        for given in (session["Mcp-Session-Id"], f"{tag}.other", "r9e1.other", "other"):
            self.assertEqual(self.post("tools-stdio", rpc("ping"), {"Mcp-Session-Id": given}).status, 404, given)

    def test_a_session_belongs_to_its_caller(self):
        other = self.caller("other", "*")
        for agent in ("old", "old-stdio"):
            session, _ = self.begin(agent)
            begun = self.post(agent, rpc("initialize", HELLO), token=other).headers["Mcp-Session-Id"]
            process, *_, inner = session["Mcp-Session-Id"].split(".")
            for given in (session["Mcp-Session-Id"], f"{process}.{inner}", f"{process}.{begun.split('.')[1]}.{inner}"):
                for manager, method in zip(MANAGERS, ("POST", "DELETE", "GET"), strict=True):
                    body, headers = rpc("ping") if method == "POST" else None, ACCEPT | {"Mcp-Session-Id": given}
                    with self.stream(f"/{agent}/mcp", method, body, headers, token=other, manager=manager) as response:
                        self.assertEqual(response.status, 404, (given, method))
            self.assertEqual(self.post(agent, rpc("ping"), session, manager=2).status, 200)

    def test_a_request_state_belongs_to_its_caller(self):
        meta = META | {"io.modelcontextprotocol/clientCapabilities": {"elicitation": {"form": {}}}}
        headers = {"MCP-Protocol-Version": STATELESS, "Mcp-Method": "tools/call", "Mcp-Name": "order"}
        order = {"name": "order", "arguments": {"item": "tea"}, "_meta": meta}
        state = self.post("tools", rpc("tools/call", order), headers).json["result"]["requestState"]
        thief = self.caller("thief", "tools")
        for given, token, status in ((state, thief, 400), (state.split(".", 2)[2], thief, 400), (state, "", 200)):
            reply = self.post("tools", rpc("tools/call", order | {"requestState": given}), headers, token=token)
            self.assertEqual(reply.status, status, reply.body)

    def test_stateless_callers_of_a_stdio_server_share_no_process(self):
        script = """while read line; do echo "$line" | sed "s/\\"method\\".*/\\"result\\": {\\"pid\\": $$}}/"; done"""
        self.cluster.deploy("pids", command="sh", args=["-c", script], expose={"protocol": "mcp-stdio", "auth": "none"})

        def post(method, token):
            headers = {"MCP-Protocol-Version": STATELESS, "Mcp-Method": method}
            return self.post("pids", rpc(method, {"_meta": META}), headers, token=token)

        def pid(token):
            return post("tools/list", token).json["result"]["pid"]

        own = pid("")
        others = [pid(token) for token in (self.caller("second", "pids"), *[None] * 20)]
        self.assertEqual((pid(""), len({own, *others})), (own, 22))
        until("the anonymous processes have ended", lambda: all(map(has_exited, others[1:])))
        self.assertEqual([post("server/discover", token).status for token in ("", None)], [200, 400])

    def test_with_sync_a_tool_result_follows_the_save_of_its_write(self):
        for protocol in ("mcp", "mcp-stdio"):
            with self.subTest(protocol):
                deploy_notes(self, f"notes-{protocol}", protocol)
                assert_sdk_answers_follow_saves(self, f"notes-{protocol}", "mcp", "/mcp")

    def test_a_foreign_origin_is_refused(self):
        for origin, status in ((self.urls[0], 200), ("http://other.example", 403), ("null", 403)):
            self.assertEqual(self.post("tools", rpc("initialize", HELLO), {"Origin": origin}).status, status, origin)

    def test_the_bridge_validates_stateless_requests(self):
        headers = {"MCP-Protocol-Version": STATELESS, "Mcp-Method": "tools/call", "Mcp-Name": "=?base64?YWRk?="}
        add = rpc("tools/call", {"name": "add", "arguments": {"a": 10**20, "b": 1}, "_meta": META})
        reply = self.post("tools-stdio", json.dumps(add, indent=2), headers).json
        self.assertEqual((reply["id"], reply["result"]["content"][0]["text"]), ("mine", str(10**20 + 1)))
        for message, changed, expected in (
            (add, {"Mcp-Name": "order"}, (400, -32020)),
            (rpc("no/such", {"_meta": META}), {"Mcp-Method": "no/such"}, (404, -32601)),
            (rpc("tools/list"), {}, (400, -32602)),
            (json.dumps([add]), {}, (400, -32700)),
        ):
            reply = self.post("tools-stdio", message, headers | changed)
            self.assertEqual((reply.status, reply.json["error"]["code"]), expected)

    def test_the_programs_of_a_stdio_server_end_with_it(self):
        marker = f"{time.time():.6f}"
        script = f"""sleep {marker} & read line; echo '{{"jsonrpc": "2.0", "id": 0, "result": {{}}}}'"""
        self.cluster.deploy("leaky", command="sh", args=["-c", script], expose={"protocol": "mcp-stdio"})
        self.assertEqual(self.post("leaky", rpc("initialize", HELLO)).json["error"]["code"], -32603)
        until("its child has ended", lambda: subprocess.run(["pgrep", "-f", f"^sleep {marker}"], check=False).returncode == 1)

    def test_stray_output_of_a_stdio_server_goes_to_its_log(self):
        until("the banner is logged", lambda: "a banner that is not JSON" in self.output("old-stdio"))

    def test_a_stdio_server_that_cannot_start_fails_its_replica(self):
        program = {"command": "sh", "args": ["-c", "echo no API key >&2; exit 3"], "restart": "never"}
        self.cluster.deploy("broken", wait=False, **program, expose={"protocol": "mcp-stdio"})
        until("it has exited", lambda: re.search("status 3", self.cluster.client.agent("broken")["reason"]))
        self.assertIn("no API key", self.output("broken"))


class Tasks(GatewayTest):
    def request(self, agent, method, name, **params):
        meta = META | {"io.modelcontextprotocol/clientCapabilities": {"extensions": {"io.modelcontextprotocol/tasks": {}}}}
        headers = ACCEPT | {"MCP-Protocol-Version": STATELESS, "Mcp-Method": method} | ({"Mcp-Name": name} if name else {})
        return f"/{agent}/mcp", "POST", rpc(method, params | {"_meta": meta}), headers

    def ask(self, agent, verb, task, manager):
        return self.call(*self.request(agent, f"tasks/{verb}", task, taskId=task), manager=manager)

    def test_requests_about_a_task_reach_its_process_through_every_manager(self):
        tasks = []
        for agent in ("mcp", "mcp-stdio"):
            program = {"command": self.python("mcp2"), "args": [str(HERE / "agents/mcp_tasks.py"), agent]}
            self.cluster.deploy(agent, **program, expose={"protocol": agent}, replicas=2)
            path, method, body, headers = self.request(agent, "tools/call", "report")
            body["params"]["name"] = "report"
            for _ in range(8):
                reply = self.call(path, method, body, headers)
                tasks.append((agent, reply.json["result"]["taskId"], reply.replica))
        # After its restart, this manager knows none of the tasks.
        self.configure(2)
        for number, (agent, task, replica) in enumerate(tasks):
            if number % 2:
                listen = self.request(agent, "subscriptions/listen", None, notifications={"taskIds": [task]})
                with self.stream(*listen, manager=2) as stream:
                    self.assertEqual(stream.headers["Quorate-Target"], replica)
            for verb, manager, status in (("update", 2, "working"), ("cancel", 3, "cancelled"), ("get", 1, "cancelled")):
                reply = self.ask(agent, verb, task, manager)
                self.assertEqual((reply.replica, reply.json["result"]["status"]), (replica, status))
            self.assertEqual(self.ask(agent, "get", "unknown", 2).json["error"]["message"], "Task not found")
