"""The export of logs and traces, with the official OpenTelemetry packages."""
