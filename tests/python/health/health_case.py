"""The base class of the tests of cluster health. The tests of one class share a cluster."""

import json
import subprocess
from typing import Any

from harness import ClusterTest, until


class HealthTest(ClusterTest):
    """Asks only the first manager, which has a short grace period."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.cluster.kill("manager-1")
        cls.cluster.env["QUORATE_API_HEALTH_GRACE"] = "1s"
        cls.cluster.start("manager-1")
        del cls.cluster.env["QUORATE_API_HEALTH_GRACE"]
        until("the cluster is healthy", lambda: cls.health().returncode == 0)

    @classmethod
    def health(cls, *flags: str) -> subprocess.CompletedProcess[str]:
        env = {"QUORATE_ENDPOINT": cls.cluster.endpoints[0]}
        return cls.cluster.run("cluster", "health", *flags, token=cls.cluster.token("viewer"), env=env)

    def api(self, path: str, token: str | None = None) -> Any:
        return json.loads(self.cluster.fetch(f"/api/v1/{path}", token or self.cluster.token("viewer")))

    def failures(self, check: str) -> str:
        return "\n".join(
            one["detail"] for one in self.api("cluster/health")["checks"] if one["name"] == check and not one["healthy"]
        )

    def problems(self, token: str | None = None) -> set[tuple[str, str]]:
        items = self.api("cluster/summary?consistency=stale", token)["attention"]["items"]
        return {(one["problem"], one["name"]) for one in items}

    def metric(self, series: str) -> float | None:
        lines = self.cluster.fetch("/metrics", self.cluster.token("viewer")).splitlines()
        return next((float(line.split()[1]) for line in lines if line.startswith(f"quorate_{series} ")), None)

    def deploy(self, name: str, script: str, **spec: Any) -> None:
        self.cluster.deploy(name, wait=False, command="/bin/sh", args=["-c", script], **spec)
        self.addCleanup(self.cluster.client.api, "DELETE", f"agents/{name}")

    def agent(self, name: str) -> Any:
        return self.cluster.client.api("GET", f"agents/{name}")
