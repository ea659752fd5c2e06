"""Health, the summary and the metrics agree about services and schedules."""

import time

from harness import until

from .health_case import HealthTest

IDLE = "exec sleep 1000"
EVERY_TWO_SECONDS = {"cron": "*/2 * * * * *"}


class Agents(HealthTest):
    def test_a_service_without_a_replica_fails_health_but_not_the_checks_of_managers(self) -> None:
        self.deploy("shop", IDLE, constraints="zone=north")
        until("health names it", lambda: "agent `shop` has no ready replica" in self.failures("services"))
        done = self.health()
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stdout.splitlines()[1], "services +no +agent `shop`")
        self.assertIn(("replicas_missing", "shop"), self.problems())
        self.assertEqual(self.metric('service_ready_replicas{agent="shop"}'), 0)
        self.assertEqual(self.metric('service_missing_replicas{agent="shop"}'), 1)
        self.assertEqual(self.metric('health_problems{check="services"}'), 1)
        for checks in ("basic", "managers"):
            until("the command passes", lambda checks=checks: self.health("--checks", checks).returncode == 0)
            until("the API passes", lambda checks=checks: self.api(f"cluster/health?checks={checks}")["healthy"])
        self.assertNotIn("containers", self.health("--checks", "managers").stdout)

        self.cluster.cli("container", "label", "runner-1", "--label", "zone=north")
        until("the cluster is healthy", lambda: self.api("cluster/health")["healthy"])
        self.assertIsNone(self.metric('service_ready_replicas{agent="shop"}'))
        self.assertNotIn(("replicas_missing", "shop"), self.problems())

    def test_a_dead_letter_fails_health_until_it_is_purged_but_a_timed_out_request_does_not(self) -> None:
        client = self.cluster.client
        inbox = client.inbox("orders")
        self.assertNotEqual(self.cluster.run("hub", "request", "inbox:orders", "late", "--wait", "1s").returncode, 0)
        until("the request has expired", lambda: client.dead_letters("orders"))
        self.assertEqual(self.failures("dead_letters"), "")
        client.send("inbox:orders", "bad")
        inbox.nack(*inbox.receive(), dead=True)
        until("health names it", lambda: "`inbox:orders` has 1 dead letter:" in self.failures("dead_letters"))
        self.assertEqual(self.health().returncode, 1)
        self.assertEqual(self.metric('health_problems{check="dead_letters"}'), 1)
        self.assertIn(("dead_letters", "inbox:orders"), self.problems())
        *_, purge, _ = self.failures("dead_letters").split("`")
        self.cluster.cli(*purge.split()[1:])
        until("the check passes", lambda: not self.failures("dead_letters"))

    def test_a_message_that_keeps_failing_fails_health_until_it_is_handled(self) -> None:
        inbox = self.cluster.client.inbox("stuck")
        self.cluster.client.send("inbox:stuck", "hard")
        for _ in range(5):
            inbox.nack(*inbox.receive(), delay_seconds=0)
        until("health names it", lambda: "`inbox:stuck` keeps failing" in self.failures("retries"))
        inbox.ack(*until("it is retried", lambda: inbox.receive(wait_seconds=5)))
        until("the check passes", lambda: not self.failures("retries"))

    def test_crashing_and_never_ready_replicas_count_but_sleeping_ones_do_not(self) -> None:
        self.deploy("dozing", IDLE, sleep_after_seconds=1)
        until("it sleeps", lambda: self.agent("dozing")["state"] == "stopped")
        self.deploy("crashing", "echo confidential; exit 3")
        self.deploy("unready", IDLE, health={"kind": "ready", "grace_seconds": 1, "failures": 100})
        until("health names both", lambda: all(text in self.failures("services") for text in ("status 3", "`unready`")))
        self.assertNotRegex(self.failures("services"), "dozing|confidential")

    def test_only_a_token_for_the_whole_cluster_sees_the_names_of_other_teams(self) -> None:
        tokens = {}
        for team in ("red", "blue"):
            self.cluster.cli("namespace", "create", team)
            tokens[team] = self.cluster.cli("token", "create", team, "--role", "viewer", "--namespace", team).strip()
        self.deploy("red-merger", IDLE, constraints="zone=nowhere")
        until("its team sees it", lambda: ("replicas_missing", "red-merger") in self.problems(tokens["red"]))
        self.assertEqual(self.problems(tokens["blue"]), set())
        for token in (None, tokens["blue"], "expired"):
            metrics = self.cluster.fetch("/metrics", token)
            self.assertNotIn("merger", metrics)
            self.assertNotIn(self.agent("red-merger")["id"], metrics)
            self.assertRegex(metrics, r'quorate_service_ready_replicas\{agent="hidden-[0-9a-f]{12}"\} 0')

    def test_an_exited_service_counts_only_if_it_is_exposed(self) -> None:
        self.deploy("migration", "true", restart="never")
        until("it has exited", lambda: self.agent("migration")["state"] == "stopped")
        self.deploy("site", "true", restart="never", expose={"protocol": "http"})
        until("health names it", lambda: "`site` has no ready replica" in self.failures("services"))
        self.assertNotIn("migration", self.failures("services"))

    def test_a_hung_run_is_a_problem(self) -> None:
        self.deploy("nightly", IDLE, kind="job", schedule=EVERY_TWO_SECONDS)
        until("health names it", lambda: "agent `nightly` misses runs" in self.failures("schedules"))
        self.assertIn(("schedule_missing_runs", "nightly"), self.problems())
        self.assertEqual(self.metric('schedule_missing_runs{agent="nightly"}'), 1)
        until("a skipped run is counted", lambda: self.metric('schedule_skipped_runs{agent="nightly"}'))
        self.assertIn("later runs skipped", self.cluster.cli("agent", "ls"))
        self.assertEqual(self.metric('schedule_last_success_timestamp_seconds{agent="nightly"}'), 0)

    def test_a_failed_run_is_a_problem_until_the_next_success(self) -> None:
        began = int(time.time())
        self.deploy("report", "exit $CODE", kind="job", restart="never", schedule=EVERY_TWO_SECONDS, env={"CODE": "1"})
        until("health names it", lambda: "agent `report` did not succeed" in self.failures("schedules"))
        self.assertIn("report", [name for _, name in self.problems()])
        self.assertEqual(self.metric('schedule_failing{agent="report"}'), 1)
        self.cluster.cli("agent", "update", "report", "--env", "CODE=0")
        succeeded = until("a run succeeds", lambda: self.metric('schedule_last_success_timestamp_seconds{agent="report"}'))
        self.assertGreaterEqual(succeeded, began)
        self.assertEqual(self.metric('schedule_failing{agent="report"}'), 0)
        until("the check passes", lambda: not self.failures("schedules"))
