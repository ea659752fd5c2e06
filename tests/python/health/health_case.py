"""The base class of the tests of cluster health. The tests of one class share a cluster."""

import json
import ssl
import subprocess
import unittest
import urllib.request
from typing import Any

from managers import Cluster, until


class HealthTest(unittest.TestCase):
    """Asks only the first manager, which has a short grace period."""

    cluster: Cluster
    runners = 1

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster(runners=cls.runners)
        cls.addClassCleanup(cls.cluster.close)
        cls.cluster.kill("manager-1")
        cls.cluster.env["QUORATE_API_HEALTH_GRACE"] = "1s"
        cls.cluster.start("manager-1")
        del cls.cluster.env["QUORATE_API_HEALTH_GRACE"]
        until("the cluster is healthy", lambda: cls.health().returncode == 0)

    @classmethod
    def health(cls, *flags: str) -> subprocess.CompletedProcess[str]:
        env = cls.cluster.env_with(cls.cluster.token("viewer")) | {"QUORATE_ENDPOINT": cls.cluster.endpoints[0]}
        line = [str(cls.cluster.program), "cluster", "health", *flags]
        return subprocess.run(line, env=env, capture_output=True, text=True, check=False)

    def get(self, path: str, token: str | None) -> str:
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.cluster.ca))
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(self.cluster.endpoints[0] + path, headers=headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request) as response:
            return str(response.read().decode())

    def api(self, path: str, token: str | None = None) -> Any:
        return json.loads(self.get(f"/api/v1/{path}", token or self.cluster.token("viewer")))

    def failures(self, check: str) -> str:
        return "\n".join(
            one["detail"] for one in self.api("cluster/health")["checks"] if one["name"] == check and not one["healthy"]
        )

    def problems(self, token: str | None = None) -> set[tuple[str, str]]:
        items = self.api("cluster/summary?consistency=stale", token)["attention"]["items"]
        return {(one["problem"], one["name"]) for one in items}

    def metric(self, series: str) -> float | None:
        lines = self.get("/metrics", self.cluster.token("viewer")).splitlines()
        return next((float(line.split()[1]) for line in lines if line.startswith(f"quorate_{series} ")), None)

    def deploy(self, name: str, script: str, **spec: Any) -> None:
        self.cluster.deploy(name, wait=False, command="/bin/sh", args=["-c", script], **spec)
        self.addCleanup(self.cluster.client.api, "DELETE", f"agents/{name}")

    def agent(self, name: str) -> Any:
        return self.cluster.client.api("GET", f"agents/{name}")
