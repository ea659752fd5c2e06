//! The HTTP client of one signal, and its rules for retries.

use std::{error::Error, sync::Arc, time::Duration};

use percent_encoding::percent_decode_str;
use prost::Message;
use reqwest::{
    Client, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER},
    redirect::Policy,
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::time::sleep;

use super::{
    Batch, ExportStatus,
    proto::{ErrorResponse, ExportResponse},
};
use crate::{
    backoff::Backoff,
    dns,
    model::{Collector, ExportReport, TelemetrySignal, error_chain, text::sanitize},
    task::run_blocking,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_REASON: usize = 300;

/// The result of one request.
#[derive(Debug)]
#[doc(hidden)]
pub struct Attempt {
    pub report: ExportReport,
    /// When to send the records again. `None` if they were accepted, or rejected for good.
    pub retry_in: Option<Duration>,
}

/// Sends the batches of one signal, one at a time.
#[derive(Debug)]
#[doc(hidden)]
pub struct Exporter {
    collector: Collector,
    signal: TelemetrySignal,
    /// Created by the first request, so that unusable settings are reported like any other failure.
    client: Option<Client>,
    backoff: Backoff,
}

/// A failure after which the request is repeated.
struct Failure {
    reason: String,
    retry_after: Duration,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self {
            reason,
            retry_after: Duration::ZERO,
        }
    }
}

fn failure(error: impl Error) -> Failure {
    error_chain(&error).into()
}

impl Exporter {
    pub fn new(collector: Collector, signal: TelemetrySignal) -> Self {
        Self {
            collector,
            signal,
            client: None,
            backoff: PAUSES,
        }
    }

    /// Makes one attempt, and logs its failure.
    pub async fn send(&mut self, batch: Batch) -> Attempt {
        let count = batch.count;
        let (mut report, mut retry_in) = (ExportReport::default(), None);
        match Box::pin(self.post(batch)).await {
            Ok((rejected, reason)) => {
                self.backoff.reset();
                report.lost = rejected.min(count);
                report.exported = count - report.lost;
                if rejected > 0 {
                    let reason = without_secrets(reason, &self.collector.headers);
                    report.error = Some(format!("the collector rejected records: {reason}"));
                }
            }
            Err(failure) => {
                retry_in = Some(self.backoff.pause().max(failure.retry_after));
                report.error = Some(failure.reason);
            }
        }
        report.error = report.error.map(|reason| sanitize(&reason, MAX_REASON));
        if let Some(error) = &report.error {
            report.failures = 1;
            let signal = super::name_of(self.signal);
            // A field named `error` would hide a new reason as a repeat of the last one.
            tracing::warn!(signal, reason = %error, "cannot export to `telemetry.endpoint`");
        }
        Attempt { report, retry_in }
    }

    /// Repeats a request until it is accepted or rejected for good, and updates this manager's metrics and health.
    pub async fn deliver(&mut self, batch: Batch) {
        // It ends with this call, which is cancelled if this manager stops leading.
        let status = ExportStatus::default();
        loop {
            let Attempt { report, retry_in } = self.send(batch.clone()).await;
            status.record(self.signal, &report);
            let Some(pause) = retry_in else { return };
            sleep(pause).await;
        }
    }

    /// Returns the number of records that were rejected for good, and the reason.
    async fn post(&mut self, batch: Batch) -> Result<(u64, String), Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                let collector = self.collector.clone();
                run_blocking(move || client(&collector))
                    .await
                    .map_err(failure)??
            }
        };
        let path = match self.signal {
            TelemetrySignal::Traces => "/v1/traces",
            _ => "/v1/logs",
        };
        let url = format!("{}{path}", self.collector.endpoint.trim_end_matches('/'));
        let request = self.client.insert(client).post(&url).body(batch.body);
        let response = request.send().await.map_err(failure)?;
        let status = response.status();
        let header = |name: HeaderName| response.headers().get(name)?.to_str().ok();
        let is_html = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
        let seconds = header(RETRY_AFTER).and_then(|text| text.parse().ok());
        let body = body_of(response).await;
        // Web frameworks also label an empty body or `OK` as HTML. Such a server has taken the records.
        let is_page = is_html && body.trim_ascii_start().starts_with(b"<");
        match status {
            _ if status.is_success() && is_page => {
                Err(format!("{url} is a web page, not an OTLP/HTTP endpoint").into())
            }
            _ if status.is_success() => {
                let partial = ExportResponse::decode(&*body).unwrap_or_default().partial_success;
                Ok(partial.map_or_else(Default::default, |one| (one.rejected, one.error_message)))
            }
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY => {
                let message = ErrorResponse::decode(&*body).unwrap_or_default().message;
                Ok((batch.count, format!("{status} {message}")))
            }
            // The protocol discards a request after most errors. But a wrong key or path can be corrected while the records are
            // still stored. The body is not reported, because it may quote the key.
            _ => Err(Failure {
                reason: format!("{url} responded with {status}{}", hint(status)),
                retry_after: Duration::from_secs(seconds.unwrap_or(0)).min(MAX_RETRY_AFTER),
            }),
        }
    }
}

/// Hides the values of the secret headers in a collector's message, which may quote them.
fn without_secrets(mut message: String, headers: &str) -> String {
    for (_, value) in Collector::split_headers(headers).flatten() {
        let value = percent_decode_str(value).decode_utf8_lossy();
        // A key may be quoted without its scheme. A short value, such as a tenant's number, would match unrelated text.
        if let Some(key) = value.split_whitespace().next_back().filter(|key| key.len() >= 6) {
            message = message.replace(key, "REDACTED");
        }
    }
    message
}

fn hint(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ": check `telemetry.headers`",
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            ": check the URL, or remove from `telemetry.signals` what this collector does not accept"
        }
        _ => "",
    }
}

/// The status has decided the outcome, so a body that breaks off is not an error.
async fn body_of(mut response: Response) -> Vec<u8> {
    let mut body = Vec::new();
    while body.len() < MAX_RESPONSE_BYTES {
        let Ok(Some(chunk)) = response.chunk().await else {
            break;
        };
        body.extend_from_slice(&chunk);
    }
    body
}

/// Blocks while it reads the system's certificates.
fn client(collector: &Collector) -> Result<Client, Failure> {
    let tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(failure)?
        .with_root_certificates(roots(collector)?)
        .with_no_client_auth();
    let headers = headers(&collector.headers);
    Client::builder()
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .default_headers(headers.ok_or_else(|| "`telemetry.headers` has an invalid header".to_owned())?)
        .use_preconfigured_tls(tls)
        .no_proxy()
        .dns_resolver(Arc::new(dns::Resolver))
        // A redirect could take the secret headers to another host.
        .redirect(Policy::none())
        .timeout(TIMEOUT)
        .tcp_nodelay(true)
        .build()
        .map_err(failure)
}

fn roots(collector: &Collector) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    if !collector.endpoint.starts_with("https://") {
        return Ok(roots);
    }
    let (certificates, problem) = match &collector.ca {
        Some(pem) => (
            CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
            "`telemetry.ca` contains no valid certificate",
        ),
        None => (
            rustls_native_certs::load_native_certs().certs,
            "this system has no root certificates: install `ca-certificates`, or set `telemetry.ca`",
        ),
    };
    match roots.add_parsable_certificates(certificates) {
        (0, _) => Err(problem.to_owned()),
        _ => Ok(roots),
    }
}

/// Values are percent-decoded, as in `OTEL_EXPORTER_OTLP_HEADERS`.
fn headers(list: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for entry in Collector::split_headers(list) {
        let (name, value) = entry?;
        let mut value = HeaderValue::from_bytes(&percent_decode_str(value).collect::<Vec<_>>()).ok()?;
        value.set_sensitive(true);
        headers.insert(HeaderName::from_bytes(name.as_bytes()).ok()?, value);
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    Some(headers)
}
