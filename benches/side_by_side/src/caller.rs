//! Requests to the managers' gateways, with a caller token.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use http_body_util::Full;
use hyper::{
    body::Incoming,
    header::{AUTHORIZATION, HOST},
    http::request::Builder,
};
use serde_json::{from_value, json};

use crate::{
    cluster::MEMBERS,
    connect::{Endpoint, Http1},
    quorate::{Quorate, excerpt, read},
};

/// The gateways of all managers, and a token for all agents.
#[derive(Clone)]
pub struct Gateways {
    pub endpoints: Vec<Endpoint>,
    pub token: Arc<str>,
}

impl Gateways {
    /// Creates the token. The managers must have been started [with gateways](Quorate::with_gateways).
    pub async fn of(target: &Quorate) -> Result<Self> {
        let caller = from_value(json!({"name": "bench", "agents": ["*"], "rate": 1_000_000}))?;
        Ok(Self {
            token: target
                .retrying_api()?
                .create_caller_token(&caller)
                .await?
                .token
                .into(),
            endpoints: (0..MEMBERS)
                .map(|member| target.gateway(member))
                .collect::<Result<_>>()?,
        })
    }

    /// Sends a request, and returns the unread body of its successful response.
    pub async fn send(&self, connection: &mut Http1, request: Builder, body: &str) -> Result<Incoming> {
        let request = request
            .header(HOST, "localhost")
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .body(Full::from(body.to_owned()))?;
        let uri = request.uri().clone();
        connection.ready().await.context("the connection is closed")?;
        match connection.send_request(request).await {
            Ok(response) if response.status().is_success() => Ok(response.into_body()),
            failed => {
                let (status, body) = read(failed).await?;
                bail!("{uri} returned {status}: {}", excerpt(&body))
            }
        }
    }
}
