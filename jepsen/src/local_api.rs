//! The local API, as the keyed agents of the workloads call it.

use anyhow::{Result, bail};
use quorate_model::hub::{MessageView, ReceivedMessages};
use serde_json::{Value, json};

use crate::beat;

pub(crate) struct LocalApi {
    http: reqwest::Client,
    url: String,
    token: String,
}

impl LocalApi {
    /// Runs an agent's main function on one thread. The agent's spec must have `local_api = "loopback"`.
    pub(crate) fn run(main: impl AsyncFnOnce(&Self) -> Result<()>) -> Result<()> {
        quorate_security::install_crypto();
        let api = Self {
            http: reqwest::Client::builder().no_proxy().build()?,
            url: beat::own("QUORATE_API_URL")?,
            token: beat::own("QUORATE_API_TOKEN")?,
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(main(&api))
    }

    /// Makes a call, whatever its status.
    pub(crate) async fn send(&self, path: &str, body: &Value) -> Result<reqwest::Response> {
        let request = self.http.post(format!("{}/v1/{path}", self.url));
        Ok(request.bearer_auth(&self.token).json(body).send().await?)
    }

    /// Makes a call that must succeed.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<reqwest::Response> {
        let response = self.send(path, body).await?;
        if !response.status().is_success() {
            bail!("{path}: {}", response.text().await?);
        }
        Ok(response)
    }

    /// Waits a few seconds for up to `max` messages.
    pub(crate) async fn receive(&self, max: usize) -> Result<Vec<MessageView>> {
        let response = self
            .post("hub/receive", &json!({"max": max, "wait_seconds": 5}))
            .await?;
        Ok(response.json::<ReceivedMessages>().await?.messages)
    }
}
