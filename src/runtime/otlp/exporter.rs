//! The HTTP client of one signal, and its rules for retries.
//!
//! See <https://opentelemetry.io/docs/specs/otlp/#retryable-response-codes>.

use std::{
    error::Error,
    sync::Arc,
    time::{Duration, SystemTime},
};

use percent_encoding::percent_decode_str;
use prost::Message;
use reqwest::{
    Client, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue},
    redirect::Policy,
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::time::sleep;

use super::{
    Batch, ExportStatus,
    proto::{ErrorResponse, ExportResponse},
};
use crate::{
    backoff::{Backoff, retry_after},
    dns,
    model::{Collector, ExportReport, TelemetrySignal, error_chain, text::sanitize},
    root_certificates,
    task::run_blocking,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_REASON: usize = 300;

/// The retries after an error that may be caused by the records, and those of one part of a split batch.
const RETRIES: u32 = 2;

/// How often one batch is halved at most.
const MAX_SPLITS: usize = 32;

/// The result of one attempt to send a batch.
#[derive(Debug)]
pub struct Attempt {
    pub report: ExportReport,
    /// When to send the records again. `None` if they were accepted, or rejected for good.
    pub retry_in: Option<Duration>,
}

/// Sends the batches of one signal, one at a time.
#[derive(Debug)]
pub struct Exporter {
    collector: Collector,
    signal: TelemetrySignal,
    /// Created by the first request, so that unusable settings are reported like any other failure.
    client: Option<Client>,
    backoff: Backoff,
    /// The retries that [`Verdict::Failed`] has caused. They are counted here because a producer may rebuild its batch.
    retries: u32,
}

/// The collector's response to the records of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Accepted {
        rejected: u64,
    },
    Invalid,
    TooLarge,
    /// The OpenTelemetry Collector responds with 500 to a permanent error, but other servers also do so to a temporary one.
    Failed,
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
            retries: 0,
        }
    }

    /// Makes one attempt, and logs its failure.
    pub async fn send(&mut self, batch: Batch) -> Attempt {
        let (mut report, retry_in) = match Box::pin(self.export(batch)).await {
            Ok(report) => {
                self.backoff.reset();
                // While one source is refused and others are accepted, retries would only slow the others down.
                if report.lost == 0 || report.exported == 0 {
                    self.retries = 0;
                }
                (report, None)
            }
            Err(failure) => {
                let report = ExportReport {
                    error: Some(failure.reason),
                    ..ExportReport::default()
                };
                (report, Some(self.backoff.pause().max(failure.retry_after)))
            }
        };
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

    /// Sends a batch. If it is refused, its halves are sent in order, so that one source cannot cause the loss of another's records.
    async fn export(&mut self, batch: Batch) -> Result<ExportReport, Failure> {
        let (mut report, mut parts, mut splits) = (ExportReport::default(), vec![batch], 0);
        while let Some(part) = parts.pop() {
            let (verdict, reason) = match splits {
                0 => self.post(&part).await?,
                _ => self.post_part(&part).await?,
            };
            let reason = without_secrets(reason, &self.collector.headers);
            let reason = format!("the collector rejected records: {reason}");
            if verdict == Verdict::Failed && splits == 0 && self.retries < RETRIES {
                self.retries += 1;
                let retry_after = Duration::from_secs(self.retries.into());
                return Err(Failure { reason, retry_after });
            }
            let mut lost = part.count;
            if let Verdict::Accepted { rejected } = verdict {
                lost = lost.min(rejected);
            } else if splits < MAX_SPLITS
                && let Some([first, second]) = part.halves(verdict == Verdict::TooLarge)
            {
                splits += 1;
                parts.extend([second, first]);
                continue;
            }
            report.exported += part.count - lost;
            report.lost += lost;
            if lost > 0 {
                report.error = Some(reason);
            }
        }
        Ok(report)
    }

    /// Retries a part by itself. Starting over would repeat the earlier parts, and could reach the same rate limit every time.
    async fn post_part(&mut self, part: &Batch) -> Result<(Verdict, String), Failure> {
        for _ in 0..RETRIES {
            match self.post(part).await {
                Err(failure) => sleep(self.backoff.next_max_delay().max(failure.retry_after)).await,
                answered => return answered,
            }
        }
        self.post(part).await
    }

    /// Sends one request, and returns the verdict with the collector's explanation.
    async fn post(&mut self, batch: &Batch) -> Result<(Verdict, String), Failure> {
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
        let request = self.client.insert(client).post(&url).body(batch.body.clone());
        let response = request.send().await.map_err(failure)?;
        let status = response.status();
        let header = |name: HeaderName| response.headers().get(name)?.to_str().ok();
        let is_html = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
        let asked = retry_after(response.headers(), SystemTime::now());
        let body = body_of(response).await;
        // Web frameworks also label an empty body or `OK` as HTML. Such a server has taken the records.
        let is_page = is_html && body.trim_ascii_start().starts_with(b"<");
        let explained = |verdict: Verdict| {
            let message = ErrorResponse::decode(&*body).unwrap_or_default().message;
            (verdict, format!("{status} {message}"))
        };
        match status.as_u16() {
            _ if status.is_success() && is_page => {
                Err(format!("{url} is a web page, not an OTLP/HTTP endpoint").into())
            }
            _ if status.is_success() => {
                let partial = ExportResponse::decode(&*body).unwrap_or_default().partial_success;
                let partial = partial.unwrap_or_default();
                let rejected = partial.rejected;
                Ok((Verdict::Accepted { rejected }, partial.error_message))
            }
            // The protocol discards a request after most errors. But a wrong key or path can be corrected while the records are
            // still stored. The body is not reported, because it may quote the key.
            300..=399 | 401..=408 | 410 | 415 | 421 | 429 | 431 | 501.. => Err(Failure {
                reason: format!("{url} responded with {status}{}", hint(status)),
                retry_after: asked.unwrap_or_default().min(MAX_RETRY_AFTER),
            }),
            400 | 422 => Ok(explained(Verdict::Invalid)),
            413 => Ok(explained(Verdict::TooLarge)),
            _ => Ok(explained(Verdict::Failed)),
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
        StatusCode::UNSUPPORTED_MEDIA_TYPE => ": use an endpoint for OTLP over HTTP with protobuf",
        _ if status.is_redirection() => ": redirects are not followed, so set the final URL",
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
    let tls = ClientConfig::builder_with_provider(Arc::new(crate::crypto::provider()))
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
            root_certificates::load(),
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
