"""One project in two namespaces: its programs use the names of their project file."""

import json

from harness import until

from quorate import Client

from .api import NamespaceTest
from .team import Team

PROJECT = """
[[agents]]
name = "worker"
command = "python3 worker.py"
secrets = [{ name = "db", env = "DB" }]
configs = ["mode"]
subscribe = ["orders.new"]
allow = { send = ["inbox:ops"] }

[[agents]]
name = "web"
command = "python3 web.py"
"""

WORKER = """
import os
from quorate import Agent, Outgoing

agent = Agent()
namespace = os.environ["QUORATE_AGENT"].partition("-")[0]

@agent.on("orders.new")
def order(message):
    agent.commit(send=[Outgoing("inbox:ops", [message.topic, message.payload])])

@agent.on("refunds.*")
def refund(message):
    agent.send("inbox:ops", [message.topic, message.payload])

@agent.on(f"{namespace}.full.>")
def full(message):
    agent.send(f"inbox:{namespace}-ops", [message.topic, agent.secret(f"{namespace}-db").text])

@agent.on_request
def ask(message):
    if message.payload == "who":
        return [message.sender, message.short_sender, message.short_to]
    return [agent.secret("db").text, agent.config("mode").text, agent.call("web", "/ask?q=1").json()]

agent.run()
"""

# It uses only HTTP, as a program in any other language would.
WEB = """
import http.client, http.server, json, os, socket, socketserver

def api(path, body=None):
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(os.environ["QUORATE_API_SOCKET"])
    headers = {"Authorization": "Bearer " + os.environ["QUORATE_API_TOKEN"], "Content-Type": "application/json"}
    connection.request("POST" if body else "GET", "/v1/" + path, body and json.dumps(body), headers)
    return connection.getresponse()

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/request":
            answer = json.load(api("hub/request", {"to": "worker", "text": "who"}))
        elif self.path == "/stream":
            listed = json.load(api("hub/subscribe", {"topics": ["news.>"]}))
            api("hub/batch", {"messages": [{"to": "topic:news.today", "json": {"n": 1}}]}).read()
            event = next(line for line in api("hub/stream") if line.startswith(b"data:"))
            answer = [listed, json.loads(event[5:]), json.load(api("hub/unsubscribe", {"topics": ["news.>"]}))]
        else:
            answer = [os.environ["QUORATE_AGENT"], self.path]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_):
        pass

socketserver.ThreadingUnixStreamServer(os.environ["QUORATE_LISTEN_SOCKET"], Handler).serve_forever()
"""


class Names(NamespaceTest):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        (project := cls.cluster.home / "project").mkdir()
        for file, text in {"quorate.toml": PROJECT, "worker.py": WORKER, "web.py": WEB}.items():
            (project / file).write_text(text)
        cls.teams = [Team(cls.admin, name) for name in ("staging", "prod")]
        for team in cls.teams:
            (secret := cls.cluster.home / "secret").write_text(f"password of {team.name}")
            team.ok("secret", "put", "db", secret)
            team.ok("config", "put", "mode", "--value", f"mode of {team.name}")
            team.ok("hub", "inbox", "put", "ops")
            team.ok("deploy", project, "--set", "update.settle=0s")
        for team in cls.teams:
            until("web listens", lambda team=team: team.api.send("GET", f"agents/{team.name}-web/proxy/").status == 200)
            # The worker replies only after it has subscribed.
            team.ok("hub", "request", "worker", "who")

    def test_secrets_configs_and_calls_to_a_sibling(self) -> None:
        for team in self.teams:
            expected = [f"password of {team.name}", f"mode of {team.name}", [f"{team.name}-web", "/ask?q=1"]]
            self.assertEqual(json.loads(team.ok("hub", "request", "worker", "inputs")), expected)

    def test_handlers_get_topics_as_they_name_them_and_send_to_their_inbox(self) -> None:
        for team in self.teams:
            for topic in ("orders.new", "refunds.new", "full.name"):
                team.ok("hub", "send", f"topic:{topic}", team.name)
        for team in self.teams:
            seen = []

            def has_all(team: Team = team, seen: list = seen) -> bool:
                inbox = f"hub/inboxes/{team.name}-ops"
                for message in team.api.call("POST", f"{inbox}/receive", {"max": 10, "wait_seconds": 1})["messages"]:
                    seen.append(message["json"])
                    team.api.call("POST", f"{inbox}/ack", {"numbers": [message["number"]]})
                return len(seen) >= 3

            until("the inbox has three messages", has_all)
            full = [f"{team.name}.full.name", f"password of {team.name}"]
            self.assertCountEqual(seen, [["orders.new", team.name], ["refunds.new", team.name], full])

    def test_responses_have_full_and_short_names(self) -> None:
        for team in self.teams:
            reply = team.api.get(f"agents/{team.name}-web/proxy/request")
            self.assertEqual(reply["json"], [f"{team.name}-web/1", "web/1", "worker"])
            self.assertEqual((reply["from"], reply["short_from"]), (f"{team.name}-worker/1", "worker/1"))
            listed, event, left = team.api.get(f"agents/{team.name}-web/proxy/stream")
            self.assertEqual(listed, {"topics": [f"{team.name}.news.>"], "short_topics": ["news.>"]})
            self.assertEqual(
                [event["to"], event["short_to"], event["json"]], [f"topic:{team.name}.news.today", "topic:news.today", {"n": 1}]
            )
            self.assertEqual(left["topics"], [])

    def test_a_job_without_the_prefix_is_not_run_again_by_the_same_spec(self) -> None:
        team, spec = self.teams[0], {"name": "once", "kind": "job", "command": "true"}
        # Release 0.3 deployed it like this.
        team.api.call("POST", "agents", spec | {"name": "staging-once"})
        (file := self.cluster.home / "once.json").write_text(json.dumps(spec))
        team.ok("apply", "-f", file)
        with Client(self.cluster.endpoints, token=team.api.token, ca=self.cluster.ca, namespace=team.name) as client:
            client.deploy(spec)
        self.assertEqual(team.api.get("agents/staging-once")["generation"], 1)
