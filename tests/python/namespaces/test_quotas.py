"""What a team with a quota sees on the command line. Each test has a namespace of its own."""

import json
from pathlib import Path

from harness import PATIENCE, until

from .api import UNPLACED, Api, NamespaceTest
from .population import RUNNING

MIB = 1 << 20
CONFLICT = 4
UNAUTHORIZED = 7


class Quotas(NamespaceTest):
    def team(self, name: str, **quota: int) -> Api:
        """Creates a namespace, in which `cli` then runs, and returns an operator of it."""
        self.admin.call("PUT", f"namespaces/{name}", {"quota": quota})
        self.namespace, self.operator = name, self.admin.create_token(name, "operator", name)
        return self.operator

    def cli(self, *args: object, code: int = 0) -> str:
        """Runs a command as the team, and returns its standard error."""
        done = self.cluster.run("--namespace", self.namespace, *args, token=self.operator.token, timeout=PATIENCE)
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stderr

    def write(self, name: str, text: str) -> Path:
        path = Path(self.cluster.home) / self.namespace / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    def generations(self) -> list[int]:
        return [agent["generation"] for agent in self.operator.items("agents")]

    def test_apply_changes_all_or_nothing_in_an_order_that_fits(self) -> None:
        team = self.team("whole", memory_bytes=256 * MIB, blob_bytes=100)

        def file(*sizes: int, config: str = "small") -> Path:
            agents = [UNPLACED | {"name": f"n{at}", "resources": {"memory_bytes": size * MIB}} for at, size in enumerate(sizes)]
            return self.write("app.json", json.dumps({"agents": agents, "configs": [{"name": "motd", "value": config}]}))

        self.cli("apply", "-f", file(100, 100))
        for command, code in ((["apply", "--dry-run"], CONFLICT), (["diff"], 1), (["apply"], CONFLICT)):
            error = self.cli(*command, "-f", file(150, 150, config="other"), code=code)
            self.assertIn("would use 300.0 MiB of its quota `memory_bytes`", error)
        self.assertIn("`blob_bytes`", self.cli("apply", "--dry-run", "-f", file(100, 100, config="x" * 100), code=CONFLICT))
        self.assertEqual((self.generations(), team.send("GET", "configs/whole-motd").text), ([1, 1], "small"))
        # The first grows into the room that the second frees.
        self.cli("apply", "-f", file(200, 50))
        self.assertEqual(self.generations(), [2, 2])

    def test_a_compose_file_is_told_its_own_key(self) -> None:
        self.team("composed", memory_bytes=256 * MIB)
        self.cluster.cli("pool", "images", "--allow", "registry.invalid/*")
        services = {"db": {"image": "registry.invalid/db", "mem_limit": "200m"}, "web": {"image": "registry.invalid/web"}}
        for more in ({}, {"mem_limit": "100m"}):
            file = self.write("compose.yaml", json.dumps({"services": services | {"web": services["web"] | more}}))
            error = self.cli("apply", "-f", file, code=CONFLICT)
            self.assertIn("`mem_limit`", error)
            self.assertNotIn("--memory", error)
            self.assertEqual(self.generations(), [])

    def test_a_full_namespace_deploys_with_a_release_command_and_never_halfway(self) -> None:
        self.team("full", agents=2, memory_bytes=256 * MIB)
        project = self.write("Procfile", "web: sleep 600\nworker: sleep 600\nrelease: true\n").parent
        deploy = ["deploy", project, "--name", "site", "--no-wait", "--memory"]
        self.cli(*deploy, "100MiB")
        self.assertIn("running the release command", self.cli(*deploy, "120MiB"))
        for flags in (["--dry-run"], []):
            self.assertIn("lower --memory", self.cli(*deploy, "130MiB", *flags, code=CONFLICT))
        self.assertEqual(self.generations(), [2, 2])

    def test_a_dry_run_checks_a_single_spec_unless_the_token_is_a_viewer(self) -> None:
        self.team("single", replicas=1)
        file = self.write("web.json", json.dumps(UNPLACED | {"name": "web", "replicas": 2}))
        self.assertIn("lower `replicas`", self.cli("apply", "--dry-run", "-f", file, code=CONFLICT))
        self.assertIn("quota `replicas`", self.cli("apply", "-f", file, code=CONFLICT))
        self.operator = self.admin.create_token("single-viewer", "viewer", "single")
        self.assertIn("the quotas were not checked", self.cli("apply", "--dry-run", "-f", file))

    def test_apply_changes_nothing_if_a_later_spec_is_forbidden(self) -> None:
        self.team("strict", replicas=5)
        agents = [UNPLACED | {"name": "web"}, UNPLACED | {"name": "admin", "user": "root"}]
        error = self.cli("apply", "-f", self.write("app.json", json.dumps({"agents": agents})), code=UNAUTHORIZED)
        self.assertIn("agent `strict-admin`", error)
        self.assertEqual(self.generations(), [])

    def test_finished_jobs_leave_room_for_the_next(self) -> None:
        team = self.team("batch", agents=1, memory_bytes=64 * MIB)
        for name in ("one", "two", "one"):
            self.cli("agent", "run", "--name", name, "--memory", "64MiB", "--", "true")
        self.assertEqual(team.get("namespaces/batch")["usage"]["memory_bytes"], 0)

    def test_a_refused_save_names_the_quota_and_keeps_its_files(self) -> None:
        team = self.team("files", blob_bytes=MIB)
        big = self.write("big", "")
        line = f'cd "$QUORATE_STATE_DIR"; wc -c big || (head -c 3000000 /dev/urandom > {big}; mv {big} .); exec sleep 600'
        spec = {"name": "files-web", "command": "sh", "args": ["-c", line], "checkpoint": {"directory": True}}
        team.call("POST", "agents", RUNNING | spec | {"on_disconnect": "exclusive"})

        def unsaved() -> list[str]:
            problems = team.get("cluster/summary")["attention"]["items"]
            return [one["reason"] for one in problems if one["problem"] == "state_not_saved"]

        until("the save is refused", lambda: any("quota `blob_bytes`" in reason for reason in unsaved()))
        team.call("POST", "agents/files-web/restart")
        until("the next process finds the file", lambda: "3000000 big" in team.send("GET", "agents/files-web/logs").text)
        self.assertLessEqual(team.get("namespaces/files")["usage"]["blob_bytes"], MIB)
        self.admin.call("PUT", "namespaces/files", {"quota": {"blob_bytes": 8 * MIB}})
        until("it is saved", lambda: not unsaved() and team.get("namespaces/files")["usage"]["blob_bytes"] > 3_000_000)

    def test_health_the_summary_and_the_metrics_show_a_nearly_full_quota(self) -> None:
        team, words = self.team("near", replicas=5), "namespace `near` uses 4 of 5 in its quota `replicas` (80 %)"
        team.call("POST", "agents", UNPLACED | {"name": "near-web", "replicas": 3})
        self.assertNotIn("namespace `near`", self.admin.send("GET", "cluster/health").text)
        team.call("POST", "agents/near-web/scale", {"replicas": 4})
        self.assertIn(words, self.admin.send("GET", "cluster/health").text)
        self.assertIn(words, team.send("GET", "cluster/summary").text)
        for metric, value in (("usage", 4), ("quota", 5)):
            series = f'quorate_namespace_{metric}{{namespace="near",quota="replicas"}} {value}\n'
            until(series, lambda series=series: series in self.admin.send("GET", "/metrics").text)
