"""The Python package's own set-up of the OpenTelemetry SDK must not harm a program."""

import os
import subprocess
import sys
import unittest

from .collector import Collector

PROGRAM = """
from opentelemetry import trace
from quorate import _otel

_otel.start_export()
print(type(trace.get_tracer_provider()).__name__)
"""


class Sdk(unittest.TestCase):
    def set_up(self, **variables):
        collector = Collector()
        self.addCleanup(collector.stop)
        env = os.environ | {"OTEL_EXPORTER_OTLP_ENDPOINT": collector.url} | variables
        done = subprocess.run([sys.executable, "-c", PROGRAM], env=env, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.strip(), done.stderr

    def test_a_provider_is_installed_only_if_the_cluster_exports_traces(self):
        self.assertEqual(self.set_up(OTEL_TRACES_EXPORTER="otlp")[0], "TracerProvider")
        self.assertEqual(self.set_up()[0], "ProxyTracerProvider")

    def test_an_sdk_that_cannot_be_set_up_is_only_logged(self):
        provider, log = self.set_up(OTEL_TRACES_EXPORTER="otlp", OTEL_BSP_MAX_QUEUE_SIZE="-1")
        self.assertEqual(provider, "ProxyTracerProvider")
        self.assertIn("spans are not exported", log)
