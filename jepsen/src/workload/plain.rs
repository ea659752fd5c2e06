//! A plain HTTP client of one manager, for metrics, response headers and JSON whose fields depend on the release.

use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use reqwest::header::DATE;
use reqwest::{Certificate, Client, RequestBuilder, Response};
use serde_json::Value;

use super::Endpoint;
use super::attempt::Outcome;
use super::client::PATIENCE;
use crate::history::Notes;

pub(crate) struct PlainClient {
    http: Client,
    endpoint: Endpoint,
}

impl PlainClient {
    /// One client for each endpoint.
    pub fn all(endpoints: &[Endpoint]) -> Result<Vec<Self>> {
        quorate_security::install_crypto();
        let one = |endpoint: &Endpoint| -> Result<Self> {
            let http = Client::builder()
                .add_root_certificate(Certificate::from_pem(endpoint.ca.as_bytes())?)
                // Without it, managers hide the fields that the first releases did not have.
                .user_agent("jepsen")
                .timeout(PATIENCE)
                .no_proxy()
                .build()?;
            Ok(Self {
                http,
                endpoint: endpoint.clone(),
            })
        };
        endpoints.iter().map(one).collect()
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response> {
        let response = request.bearer_auth(self.endpoint.token.trim()).send().await?;
        let status = response.status();
        if !status.is_success() {
            let text = response.text().await?;
            bail!("{status}: {text:.300}");
        }
        Ok(response)
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        let request = self.http.get(format!("{}/api/v1/{path}", self.endpoint.url));
        Ok(self.send(request).await?.json().await?)
    }

    pub async fn post(&self, path: &str, body: &Value) -> Result<()> {
        let request = self.http.post(format!("{}/api/v1/{path}", self.endpoint.url));
        self.send(request.json(body)).await.map(drop)
    }

    /// The manager's wall clock and its metrics.
    pub async fn scrape(&self) -> Result<(SystemTime, String)> {
        let response = self
            .send(self.http.get(format!("{}/metrics", self.endpoint.url)))
            .await?;
        let date = response.headers().get(DATE).context("the response has no date")?;
        let date = httpdate::parse_http_date(date.to_str()?)?;
        Ok((date, response.text().await?))
    }
}

/// The outcome of a read.
pub(super) async fn outcome(read: impl Future<Output = Result<Value>>) -> Outcome {
    match read.await {
        Ok(value) => Outcome::ok(Some(value), Notes::default()),
        Err(error) => Outcome::not_yet(format!("{error:#}")),
    }
}
