"""The response timeout of an exposed agent. Unit tests with paused time cover uploads and long waits."""

import sys

from .gateway_case import MANAGERS, GatewayTest, Reply

# Answers the bridge's first ping, and nothing else.
SILENT_SERVER = """
import json, sys
for message in map(json.loads, sys.stdin):
    if message["method"] == "ping":
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": {}}), flush=True)
"""
INITIALIZE = b'{"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": {}}'


class Timeouts(GatewayTest):
    def assert_timed_out(self, reply: Reply) -> None:
        self.assertEqual((reply.status, reply.json["code"]), (504, "no_reply"))
        self.assertRegex(reply.json["detail"], "within 1 s.*`expose.timeout_seconds`")

    def test_a_late_response_gets_504_that_names_the_setting(self) -> None:
        for manager, protocol in zip(MANAGERS, ("http", "mcp", "a2a"), strict=True):
            self.deploy_echo(protocol, expose={"protocol": protocol, "timeout_seconds": 1})
            self.assert_timed_out(self.call(f"/{protocol}/?sleep=3600", "POST", INITIALIZE, manager=manager))

    def test_the_timeout_applies_to_a_stdio_server(self) -> None:
        expose = {"protocol": "mcp-stdio", "timeout_seconds": 1}
        self.cluster.deploy("stdio", command=sys.executable, args=["-c", SILENT_SERVER], expose=expose)
        self.assert_timed_out(self.call("/stdio/mcp", "POST", INITIALIZE))
