//! Asks one manager whether it is ready. This needs no token.

use std::time::Duration;

use reqwest::header::DATE;

use crate::model::{Timestamp, text::sanitize};
use crate::{Client, ClientError, request::send::chain};

/// The longest reason that is kept.
const MAX_REASON: usize = 512;

#[derive(Debug)]
pub struct Readiness {
    /// Why the manager is not ready, if it is not.
    pub problem: Option<String>,
    /// The manager's clock, in whole seconds.
    pub date: Option<Timestamp>,
}

impl Client {
    /// Makes a single request to the first endpoint.
    pub async fn readiness(&self, timeout: Duration) -> Result<Readiness, ClientError> {
        let unavailable = |error: reqwest::Error| ClientError::Unavailable(chain(&error));
        let url = format!("{}/readyz", self.inner.endpoints[0]);
        let sent = self.inner.http.get(url).timeout(timeout).send().await;
        let mut response = sent.map_err(unavailable)?;
        let date = response.headers().get(DATE).and_then(|date| {
            let parser = jiff::fmt::rfc2822::DateTimeParser::new();
            let date = parser.parse_timestamp(date.as_bytes()).ok()?;
            u64::try_from(date.as_millisecond()).ok().map(Timestamp)
        });
        let mut problem = None;
        if !response.status().is_success() {
            let body = response.chunk().await.map_err(unavailable)?.unwrap_or_default();
            problem = Some(sanitize(String::from_utf8_lossy(&body).trim(), MAX_REASON));
        }
        Ok(Readiness { problem, date })
    }
}
