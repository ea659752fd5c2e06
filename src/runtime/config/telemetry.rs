//! `[telemetry]`: the collector that receives logs and traces.

use serde::{Deserialize, Serialize};

use super::{Problems, SecretString};
use crate::model::{Collector, TelemetrySignal};

const MAX_ATTRIBUTES: usize = 16;
const MAX_ATTRIBUTE_BYTES: usize = 128;

/// The export by OTLP. Without `endpoint` there is none. `config/manager.toml` explains every key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TelemetryConfig {
    pub endpoint: Option<String>,
    pub headers: Option<SecretString>,
    pub ca: Option<String>,
    pub agent_endpoint: Option<String>,
    pub signals: Vec<TelemetrySignal>,
    pub sample_percent: u32,
    #[serde(default)]
    pub attributes: Vec<String>,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            endpoint: None,
            headers: None,
            ca: None,
            agent_endpoint: None,
            signals: TelemetrySignal::ALL.into(),
            sample_percent: 100,
            attributes: Vec::new(),
        }
    }
}

impl TelemetryConfig {
    /// The collector of a signal, if that signal is exported.
    pub fn collector(&self, signal: TelemetrySignal) -> Option<Collector> {
        let endpoint = self.endpoint.clone().filter(|_| self.signals.contains(&signal))?;
        let headers = self.headers.as_ref().map_or("", SecretString::expose);
        Some(Collector {
            endpoint,
            headers: headers.to_owned(),
            ca: self.ca.clone(),
        })
    }

    pub fn attributes(&self) -> Vec<(String, String)> {
        let pairs = self.attributes.iter().filter_map(|one| one.split_once('='));
        pairs.map(|(key, value)| (key.into(), value.into())).collect()
    }

    pub fn for_runners(&self) -> crate::model::RunnerTelemetry {
        let Some(endpoint) = &self.endpoint else {
            return Default::default();
        };
        // Agents get neither the headers nor the CA, so they could not use a collector that needs one.
        let shared = (self.headers.is_none() && self.ca.is_none()).then_some(endpoint);
        let agent_endpoint = self.agent_endpoint.as_ref().or(shared).cloned();
        let is_traced = self.signals.contains(&TelemetrySignal::Traces);
        crate::model::RunnerTelemetry {
            output: self.collector(TelemetrySignal::Output),
            agent_endpoint: is_traced.then(|| agent_endpoint.unwrap_or_default()),
            attributes: self.attributes(),
        }
    }
}

impl TelemetryConfig {
    pub(super) fn complete() -> Self {
        Self {
            endpoint: Some("https://otlp.example.org".into()),
            headers: Some(SecretString::new("authorization=Bearer secret")),
            ca: Some("-----BEGIN CERTIFICATE-----".into()),
            agent_endpoint: Some("http://collector.internal:4318".into()),
            attributes: vec!["deployment.environment.name=production".into()],
            ..Self::default()
        }
    }

    pub(super) fn check(&self, problems: &mut Problems) {
        for (key, url) in [
            ("telemetry.endpoint", &self.endpoint),
            ("telemetry.agent_endpoint", &self.agent_endpoint),
        ] {
            if let Some(reason) = url.as_deref().and_then(url_problem) {
                problems.require(false, key, reason);
            }
        }
        let headers = self.headers.as_ref().map_or("", SecretString::expose);
        problems.require(
            Collector::split_headers(headers).all(|entry| entry.is_some_and(is_header)),
            "telemetry.headers",
            "must be written as `name=value,name=value`, such as `authorization=Bearer KEY`; write a comma in a value as %2C",
        );
        let is_pem = |text: &String| text.contains("-----BEGIN CERTIFICATE-----");
        problems.require(
            self.ca.as_ref().is_none_or(is_pem),
            "telemetry.ca",
            "must be the text of certificates in PEM, not a path: use `--from-file telemetry.ca=PATH`",
        );
        problems.require(
            self.sample_percent <= 100,
            "telemetry.sample_percent",
            "must be from 0 to 100",
        );
        problems.require(
            self.attributes.len() <= MAX_ATTRIBUTES && self.attributes.iter().all(|one| is_attribute(one)),
            "telemetry.attributes",
            format!(
                "must be at most {MAX_ATTRIBUTES} entries `key=value` of up to {MAX_ATTRIBUTE_BYTES} letters, digits and \
                 `.`, `_`, `-`, `:`, `/`; the keys `service.name`, `service.instance.id` and `quorate.*` are reserved"
            ),
        );
    }
}

fn url_problem(url: &str) -> Option<&'static str> {
    let rest = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    let authority = rest.and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse::<u16>().ok()),
        _ => (authority, Some(80)),
    };
    let path = url.trim_end_matches('/');
    if url.contains(['@', '?', '#']) {
        Some("must not contain credentials or a query: put credentials into `telemetry.headers`")
    } else if host.is_empty() || port.unwrap_or(0) == 0 || !url.bytes().all(|byte| byte.is_ascii_graphic()) {
        Some("must be the URL of a collector's OTLP/HTTP port, such as `http://collector:4318`")
    } else if path.ends_with("/v1/logs") || path.ends_with("/v1/traces") {
        Some("must not end with `/v1/logs` or `/v1/traces`, which are appended to it")
    } else {
        None
    }
}

fn is_header((name, value): (&str, &str)) -> bool {
    let in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && name.bytes().all(in_name) && value.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

/// These need no escaping in `OTEL_RESOURCE_ATTRIBUTES`.
fn is_attribute(entry: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:/".contains(&byte);
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(is_allowed);
    entry.split_once('=').is_some_and(|(key, value)| {
        let is_reserved =
            key.starts_with("quorate.") || matches!(key, "service.name" | "service.instance.id");
        entry.len() <= MAX_ATTRIBUTE_BYTES && is_word(key) && is_word(value) && !is_reserved
    })
}
