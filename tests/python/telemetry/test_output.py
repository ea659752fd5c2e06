"""The export of agents' output, and `agent logs` with a selector."""

import json
import os
import signal
import subprocess
import time

from harness import has_exited, until

from .telemetry_case import TelemetryTest


def numbers(first, last):
    return [str(number) for number in range(first, last + 1)]


class Output(TelemetryTest):
    def wait_for(self, agent, line):
        until(f"the collector has {line!r} of {agent}", lambda: line in self.collector.lines(agent))

    def wait_until_printed(self, agent, line):
        until(f"{agent} has printed {line!r}", lambda: line in self.cluster.cli("agent", "logs", agent, "--tail", "3"))

    def test_one_setting_exports_labelled_lines_of_running_agents(self):
        script = r"printf 'v%s ü\n\n\377\n' $V; echo oops >&2; head -c 20000 /dev/zero | tr '\0' x; echo; echo end"
        self.shell("web", script, replicas=2, env={"V": "1"})
        self.configure(endpoint=self.collector.url, attributes="deployment.environment.name=test")
        until("both replicas are exported", lambda: self.collector.lines("web").count("end") == 2)
        labels = {"service.name": "web", "quorate.replica": "2", "quorate.generation": "1", "deployment.environment.name": "test"}
        second = self.collector.find("quorate.output", labels)
        streams = {name: [one for one in second if one.labels["log.iostream"] == name] for name in ("stdout", "stderr", "note")}
        self.assertEqual([one.body for one in streams["stderr"] + streams["note"]], ["oops", "the process started"])
        joined = "".join(one.body + ("" if one.labels.get("quorate.partial") else "\n") for one in streams["stdout"])
        self.assertEqual(joined, f"v1 ü\n\n\ufffd\n{'x' * 20000}\nend\n")
        self.assertEqual([one.labels["quorate.line"] for one in second], list(range(1, len(second) + 1)))
        self.assertAlmostEqual(second[0].proto.time_unix_nano / 1e9, time.time(), delta=3600)

        self.shell("web", script, replicas=2, env={"V": "2"})
        self.wait_for("web", "v2 ü")
        generations = {one.body: one.labels["quorate.generation"] for one in self.collector.output("web")}
        self.assertEqual((generations["v1 ü"], generations["v2 ü"]), ("1", "2"))
        until("the lines are counted", lambda: self.metric("records", "output") >= len(second))

    def test_a_killed_runner_resumes_after_an_outage_of_the_collector(self):
        self.configure(endpoint=self.collector.url, signals="output")
        self.shell("steady", "seq 1 100; step outage; seq 101 200; step killed; seq 201 300")
        self.wait_for("steady", "100")
        failures = self.metric("failures", "output")
        self.collector.stop()
        self.step("outage")
        self.shell("removed", "trap 'echo bye; exit' TERM; echo hello")
        self.wait_until_printed("removed", "hello")
        self.cluster.cli("agent", "rm", "removed", "--yes", "--wait")
        until("the failure is counted", lambda: self.metric("failures", "output") > failures)
        self.assertRegex(self.log("manager-1", "manager-2", "manager-3"), "a runner cannot export.*refused")

        self.cluster.kill("runner-1")
        self.step("killed")
        self.collector.start()
        self.cluster.start("runner-1")
        self.wait_for("steady", "300")
        self.assertEqual(self.collector.lines("steady"), numbers(1, 300))
        # No manager tells the new runner process about this placement.
        self.wait_for("removed", "bye")

    def test_a_collector_that_hangs_blocks_no_agent_and_the_gap_is_counted(self):
        self.configure(endpoint=self.collector.url, signals="output")
        self.shell("flood", "echo first; step flood; yes $(printf %01000d 0) | head -n 35000; echo last")
        self.wait_for("flood", "first")
        lost_before = self.metric("lost_records", "output")
        self.collector.is_awake.clear()
        self.step("flood")
        self.wait_until_printed("flood", "last")
        self.collector.is_awake.set()
        self.wait_for("flood", "last")
        (gap,) = (one for one in self.collector.output("flood") if "quorate.lost_lines" in one.labels)
        lost = gap.labels["quorate.lost_lines"]
        self.assertEqual(lost + len(self.collector.lines("flood")), 35002)
        self.assertIn(f"{lost} lines are missing", gap.body)
        until("the gap is counted", lambda: self.metric("lost_records", "output") == lost_before + lost)

    def test_a_refused_line_costs_no_line_of_another_agent(self):
        self.collector.refusal = lambda body: 500 if b"unfit" in body else None
        self.shell("odd", "echo unfit; step odd; echo later")
        self.shell("even", "seq 3")
        self.wait_until_printed("odd", "unfit")
        self.wait_until_printed("even", "3")
        lost = self.metric("lost_records", "output")
        # The first batch has the lines of both.
        self.configure(endpoint=self.collector.url, signals="output")
        until("the loss is counted", lambda: self.metric("lost_records", "output") > lost)
        self.step("odd")
        self.wait_for("odd", "later")
        self.assertEqual(self.collector.lines("even"), numbers(1, 3))

    def test_temporary_errors_and_a_size_limit_lose_and_repeat_nothing(self):
        statuses = iter([500, 502, 500])
        for_parts = iter([None, 429])
        self.collector.refusal = lambda body: next(statuses, None) or (413 if len(body) > 4000 else next(for_parts, None))
        self.shell("wordy", "seq 300")
        self.wait_until_printed("wordy", "300")
        self.configure(endpoint=self.collector.url, signals="output")
        self.wait_for("wordy", "300")
        self.assertEqual(self.collector.lines("wordy"), numbers(1, 300))

    def test_last_lines_arrive_before_a_job_is_done_and_before_a_runner_exits(self):
        self.configure(endpoint=self.collector.url, signals="output")
        self.shell("service", "trap 'echo bye; exit' TERM; echo hello")
        self.wait_for("service", "hello")
        for job in ("job-1", "job-2", "job-3"):
            self.cluster.deploy(job, command="seq", args=["50"], restart="never", wait=False)
            until("the job is done", lambda job=job: self.cluster.client.agent(job)["state"] == "stopped")
            self.assertEqual(self.collector.lines(job), numbers(1, 50))

        # A runner that an earlier test has restarted has no pid file.
        self.cluster.kill("runner-1")
        self.cluster.start("runner-1")
        self.cluster.deploy("job-4", command="echo", args=["reattached"], restart="never", wait=False)
        self.wait_for("job-4", "reattached")
        pid = self.cluster._started["runner-1"].pid
        os.kill(pid, signal.SIGTERM)
        until("the runner has exited", lambda: has_exited(pid))
        lines = self.collector.lines("service")
        self.cluster.kill("runner-1")
        self.cluster.start("runner-1")
        self.assertEqual(lines, ["hello", "bye"])

    def test_a_runner_prints_json_lines_without_a_collector(self):
        config = self.cluster.directory / "runner-1/runner.toml"
        config.write_text(config.read_text().replace("print_output = false", "print_output = true"))

        def restart():
            self.cluster.kill("runner-1")
            self.cluster.start("runner-1")

        def printed():
            lines = (
                json.loads(line) for line in self.log("runner-1").splitlines() if line.startswith("{") and line.endswith("}")
            )
            return [line for line in lines if line["agent"] == "talker" and line["stream"] == "stdout"]

        restart()
        self.shell("talker", r"""printf 'a "b" \033[2J\n'; step second; echo second; step third; echo third""")
        (first,) = until("the line is printed", printed)
        self.assertRegex(first.pop("time"), r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$")
        self.assertEqual((first["message"], first["replica"], first["generation"], first["line"]), ('a "b" \x1b[2J', 1, 1, 2))
        self.step("second")
        until("the first line's cursor is saved", lambda: len(printed()) == 2)
        restart()
        self.step("third")
        until("the last line is printed", lambda: printed()[-1]["message"] == "third")
        self.assertEqual([line["line"] for line in printed()].count(2), 1)

    def test_agent_logs_follows_a_selection_until_its_last_agent_is_gone(self):
        for name in ("left", "right"):
            self.shell(name, f"echo early; step {name}; echo late", labels={"pair": "yes"})
        cluster, file = self.cluster, self.cluster.home / "followed"
        with file.open("w") as output:
            line = [cluster.program, "agent", "logs", "-l", "pair", "-f"]
            follower = subprocess.Popen(line, cwd=cluster.home, env=cluster.env, stdout=output, stderr=subprocess.DEVNULL)
        self.addCleanup(follower.wait)
        self.addCleanup(follower.kill)
        until("both are followed", lambda: file.read_text().count("early") == 2)
        for name in ("right", "left"):
            self.step(name)
            until("the new line is shown", lambda name=name: file.read_text().endswith(f"{name}/1 | late\n"))
            cluster.cli("agent", "rm", name, "--yes", "--wait")
        until("the command has ended", lambda: follower.poll() is not None)
        self.assertEqual((follower.returncode, len(file.read_text().splitlines())), (0, 4))

    def test_agent_logs_takes_a_selector(self):
        for name, team, replicas in (("find", "search", 2), ("rank", "search", 1), ("bill", "sales", 1)):
            self.shell(name, "echo I am $QUORATE_AGENT", labels={"team": team}, replicas=replicas)
        expected = "find/1 | I am find\nfind/2 | I am find\nrank/1 | I am rank\n"
        until("all have printed", lambda: self.cluster.cli("agent", "logs", "-l", "team=search") == expected)
        self.assertEqual(self.cluster.cli("agent", "logs", "-l", "team", "--replica", "2"), "find/2 | I am find\n")
        lines = map(json.loads, self.cluster.cli("agent", "logs", "-l", "team=search", "-o", "json").splitlines())
        self.assertEqual({(line["agent"], line["replica"]) for line in lines}, {("find", 1), ("find", 2), ("rank", 1)})

        self.shell("rank", "echo updated", labels={"team": "search"})
        self.assertEqual(self.cluster.cli("agent", "logs", "-l", "team=search", "--previous"), "rank/1 | I am rank\n")
        for arguments, code, reason in (
            (["-l", "team=none"], 3, "no agent matches"),
            (["find", "-l", "team"], 2, "cannot be used with"),
            ([], 2, "required"),
        ):
            done = self.cluster.run("agent", "logs", *arguments)
            self.assertEqual((done.returncode, reason in done.stderr), (code, True), done.stderr)
