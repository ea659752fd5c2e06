"""The collector's settings, the variables that agents get, and the export of events and the audit log."""

import itertools
import json
import ssl
import subprocess

from google.rpc.status_pb2 import Status
from harness import until
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceResponse

from .collector import Collector
from .telemetry_case import TelemetryTest

MANAGERS = ("manager-1", "manager-2", "manager-3")


class Settings(TelemetryTest):
    def variables(self, name, **env):
        """The environment of a new agent, once the runner has the latest settings."""
        self.shell(f"{name}-probe", "echo ready")
        until("the runner exports", lambda: self.collector.lines(f"{name}-probe"))
        self.shell(name, "env; echo end", env=env)
        until("it has printed", lambda: "end" in self.collector.lines(name))
        return dict(line.split("=", 1) for line in self.collector.lines(name) if "=" in line)

    def test_invalid_settings_are_rejected(self):
        for setting, reason in (
            ("endpoint=collector:4318", "must be the URL"),
            ("endpoint=http://collector:port", "must be the URL"),
            ("endpoint=https://user:key@collector", "must not contain credentials"),
            ("agent_endpoint=http://collector/v1/traces/", "must not end with"),
            ("headers=Bearer hunter2", "name=value"),
            ("ca=/etc/ca.pem", "not a path"),
            ("signals=metrics", "traces"),
            ("sample_percent=101", "from 0 to 100"),
            ("attributes=service.name=x", "reserved"),
        ):
            done = self.cluster.run("cluster", "settings", f"telemetry.{setting}")
            self.assertEqual((done.returncode > 0, reason in done.stderr), (True, True), done.stderr)
            self.assertNotIn("hunter2", done.stderr)

    def test_agents_get_standard_variables_unless_they_have_their_own(self):
        self.configure(endpoint=self.collector.url)
        given = self.variables("plain")
        self.assertEqual((given["OTEL_SERVICE_NAME"], given["OTEL_EXPORTER_OTLP_ENDPOINT"]), ("plain", self.collector.url))
        self.assertIn("quorate.agent=plain,quorate.replica=1,quorate.generation=1", given["OTEL_RESOURCE_ATTRIBUTES"])
        own = {
            "OTEL_RESOURCE_ATTRIBUTES": "service.name=mine",
            "OTEL_EXPORTER_OTLP_HEADERS": "key=mine",
            "OTEL_TRACES_EXPORTER": "none",
        }
        self.assertEqual({key: value for key, value in self.variables("own", **own).items() if "OTEL_" in key}, own)

    def test_agents_get_their_labels_if_only_traces_are_exported_with_a_key(self):
        self.configure(endpoint=self.collector.url, signals="traces", headers="key=hunter2")
        names = (f"labelled-{number}" for number in itertools.count())

        def given():
            self.shell(name := next(names), "env; echo end")
            output = until("it has printed", lambda: "end\n" in (text := self.cluster.cli("agent", "logs", name)) and text)
            return {line.partition("=")[0] for line in output.splitlines() if line.startswith("OTEL_")}

        expected = {"OTEL_SERVICE_NAME", "OTEL_RESOURCE_ATTRIBUTES", "OTEL_TRACES_EXPORTER"}
        until("the runner has the settings", lambda: given() == expected)

    def test_a_web_page_is_no_collector_but_a_plain_confirmation_is(self):
        self.collector.html = b"OK"
        self.configure(endpoint=self.collector.url, signals="output")
        self.shell("simple", "echo 1; step simple-2; echo 2; step simple-3; echo 3")
        until("it is exported", lambda: self.collector.lines("simple"))
        self.step("simple-2")
        until("the export goes on", lambda: "2" in self.collector.lines("simple"))
        self.assertEqual(self.collector.lines("simple"), ["1", "2"])
        self.collector.html = b"\n<!DOCTYPE html>"
        self.step("simple-3")
        until("the mistake is logged", lambda: "is a web page" in self.log(*MANAGERS))

    def test_health_warns_while_an_export_fails(self):
        def failing():
            checks = json.loads(self.cluster.run("cluster", "health", "-o", "json").stdout)["checks"]
            details = [one["detail"] for one in checks if one["name"] == "telemetry" and one["warning"]]
            return {name for name in ("output", "audit") if any(f"export `{name}`" in one and "401" in one for one in details)}

        self.collector.required_headers = {"Authorization": "Bearer later"}
        self.configure(endpoint=self.collector.url, signals="output,audit")
        self.shell("unheard", "echo waiting")
        until("health names both signals", lambda: failing() == {"output", "audit"})
        self.collector.required_headers = {}
        until("the warnings end", lambda: not failing())

    def test_a_private_ca_and_secret_headers_reach_runners_but_not_agents(self):
        home = self.cluster.home
        request = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out ca.pem -subj /CN=test"
        )
        extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
        subprocess.run([*request.split(), *extensions], cwd=home, capture_output=True, check=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(home / "ca.pem", home / "key.pem")
        self.collector = Collector(tls)
        self.addCleanup(self.collector.stop)
        self.collector.required_headers = {"Authorization": "Bearer hunter2", "X-Team": "a,b"}

        self.shell("early", "echo kept")
        self.configure(endpoint=self.collector.url)
        until("the certificate is refused", lambda: "certificate" in self.log("runner-1").partition("cannot export")[2])
        self.configure(ca=(home / "ca.pem").read_text())
        until("the request is refused", lambda: "401 Unauthorized: check `telemetry.headers`" in self.log("runner-1"))
        self.configure(headers="authorization=Bearer hunter2,x-team=a%2Cb")
        until("nothing was lost", lambda: self.collector.lines("early") == ["kept"])

        self.assertNotIn("OTEL_EXPORTER_OTLP_ENDPOINT", self.variables("curious"))
        until("the change is audited", lambda: any("settings" in one.body for one in self.collector.find("quorate.audit")))
        self.assertNotIn(b"hunter2", b"".join(self.collector.bodies))
        self.assertNotIn("hunter2", self.cluster.cli("cluster", "settings", "-o", "json"))
        files = (path for path in self.cluster.directory.rglob("*") if path.is_file())
        self.assertEqual([path for path in files if b"hunter2" in path.read_bytes()], [])

    def test_rejected_records_are_counted_and_not_repeated(self):
        self.configure(endpoint=self.collector.url, signals="output", headers="authorization=Bearer swordfish")
        self.shell("picky", "echo 0; for n in 1 2 3; do step picky-$n; echo $n; done")
        until("it is exported", lambda: self.collector.lines("picky"))
        partial = ExportLogsServiceResponse(partial_success={"rejected_log_records": 1, "error_message": "too old"})
        refusal = Status(message="swordfish is no key").SerializeToString()
        for step, response in (("picky-1", (400, refusal)), ("picky-2", (200, partial.SerializeToString()))):
            lost, self.collector.response = self.metric("lost_records", "output"), response
            self.step(step)
            until("the line is counted", lambda lost=lost: self.metric("lost_records", "output") > lost)
        self.collector.response = (200, b"")
        self.step("picky-3")
        until("the export goes on", lambda: self.collector.lines("picky") == ["0", "3"])
        self.assertIn("too old", self.log(*MANAGERS))
        self.assertIn("REDACTED is no key", self.log(*MANAGERS))

    def test_a_new_leader_continues_the_events_and_the_audit_log(self):
        def audited(name):
            return self.collector.find("quorate.audit", {"quorate.audit.name": name})

        def is_running(name):
            return self.collector.find("quorate.events", {"quorate.event.name": name, "quorate.event.event": "running"})

        self.configure(endpoint=self.collector.url, signals="events,audit")
        # The second batch shows that the other managers have the cursor of the first.
        for name in ("first", "second"):
            self.shell(name, "echo hidden")
            until("it is exported", lambda name=name: audited(name) and is_running(name))
        self.assertEqual(audited("first")[0].labels["quorate.audit.role"], "admin")
        self.assertRegex(is_running("first")[0].body, "^agent first running")

        self.collector.stop()
        self.shell("during", "true")
        leader = f"manager-{self.cluster.leader()}"
        self.cluster.kill(leader)
        self.addCleanup(until, "the manager is back", lambda: self.cluster.run("cluster", "health").returncode == 0)
        self.addCleanup(self.cluster.start, leader)
        self.collector.start()
        until("the new leader has caught up", lambda: audited("during") and is_running("during"))
        self.assertEqual((len(audited("first")), len(is_running("first"))), (1, 1))
        self.assertEqual(self.collector.find("quorate.output"), [])
