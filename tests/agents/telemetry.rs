//! The export of logs and traces, with the official OpenTelemetry packages.

crate::python_modules::modules! {
    "telemetry", "make test-system: needs the OpenTelemetry SDK":
    test_output,
    test_sdk,
    test_settings,
    test_traces,
}
