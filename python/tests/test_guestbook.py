"""The guest book in `examples/`, deployed and called as its README says."""

import json
import signal
import subprocess
import unittest
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

from cluster import PACKAGE, PATIENCE, Cluster, until


class GuestBook(unittest.TestCase):
    def test_every_acknowledged_entry_survives_the_death_of_its_runner(self) -> None:
        cluster = Cluster("--no-adopt", "--no-restart")
        self.addCleanup(cluster.close)
        line = [str(cluster.program), "deploy", str(PACKAGE.parent / "examples/guestbook"), "-o", "json"]
        done = subprocess.run(line, cwd=cluster.home, env=cluster.env, capture_output=True, timeout=PATIENCE, check=False)
        self.assertEqual(done.returncode, 0, done.stderr.decode())
        deployed = json.loads(done.stdout)

        def call(entry: bytes | None = None) -> Any:
            with build_opener(ProxyHandler({})).open(deployed["url"], entry, timeout=PATIENCE) as response:
                return json.load(response)

        with self.assertRaises(HTTPError) as caught:
            call(b"")
        self.assertEqual(caught.exception.code, 400)

        runner = cluster.client.agent("guestbook")["container_name"]
        entries = [f"Grüße {number}" for number in range(1, 21)]
        ids = [call(entry.encode())["id"] for entry in entries]
        cluster.signal(runner, signal.SIGKILL)
        self.assertEqual(ids, list(range(1, 21)))

        def runs_elsewhere() -> bool:
            agent = cluster.client.agent("guestbook")
            return bool(agent["state"] == "running" and agent["container_name"] != runner)

        until("the guest book runs elsewhere", runs_elsewhere)
        self.assertEqual(call(), entries)
