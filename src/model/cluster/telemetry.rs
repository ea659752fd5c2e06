//! The export of logs and traces: where records go, and what runners and managers tell each other about it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::encoding::named::named;

/// A kind of exported record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TelemetrySignal {
    /// The lines that agents print.
    Output,
    /// The cluster's events.
    Events,
    /// The audit log.
    Audit,
    /// The gateway's access log.
    Access,
    /// The spans of the gateway and of agents.
    Traces,
}

impl TelemetrySignal {
    pub const ALL: [Self; 5] = [
        Self::Output,
        Self::Events,
        Self::Audit,
        Self::Access,
        Self::Traces,
    ];
}

/// A server that receives OTLP over HTTP.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Collector {
    /// The URL to which `/v1/logs` and `/v1/traces` are appended.
    pub endpoint: String,
    /// Secret request headers, as `name=value,name=value`.
    #[serde(default)]
    pub headers: String,
    /// CA certificates in PEM, in place of the system's.
    pub ca: Option<String>,
}

named!(Collector, omit & ["headers", "ca"]);

impl Collector {
    /// Splits a list of headers into names and values, which are still percent-encoded. An entry without `=` is `None`.
    pub fn split_headers(list: &str) -> impl Iterator<Item = Option<(&str, &str)>> {
        let entries = list.split([',', '\n']).filter(|entry| !entry.trim().is_empty());
        entries.map(|entry| {
            let (name, value) = entry.split_once('=')?;
            Some((name.trim(), value.trim()))
        })
    }
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Collector").field(&self.endpoint).finish()
    }
}

/// A runner's part of the telemetry settings. The default exports nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RunnerTelemetry {
    /// Where the runner sends its agents' output.
    pub output: Option<Collector>,
    /// Where agents send their own spans. It is `None` if traces are not exported, and empty if the cluster's collector needs a
    /// secret or a CA, which agents do not get.
    pub agent_endpoint: Option<String>,
    /// The operator's resource attributes.
    #[serde(default)]
    pub attributes: Vec<(String, String)>,
}

named!(RunnerTelemetry, omit & ["output", "agent_endpoint", "attributes"]);

/// The results of some attempts to export records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ExportReport {
    /// Records that the collector accepted.
    #[serde(default)]
    pub exported: u64,
    /// Records that will never arrive.
    #[serde(default)]
    pub lost: u64,
    /// Requests that failed.
    #[serde(default)]
    pub failures: u64,
    /// The reason for the latest failure.
    pub error: Option<String>,
}

named!(ExportReport, omit & ["exported", "lost", "failures", "error"]);

impl ExportReport {
    pub fn add(&mut self, later: Self) {
        self.exported += later.exported;
        self.lost += later.lost;
        self.failures += later.failures;
        self.error = later.error.or(self.error.take());
    }
}
