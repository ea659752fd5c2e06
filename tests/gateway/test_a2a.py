"""The A2A example with two replicas, and the official client."""

from gateway_case import MANAGERS, GatewayTest, deploy_example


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
