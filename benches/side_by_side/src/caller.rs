//! Requests to the managers' gateways, with a caller token.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request,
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
        self.send_bytes(connection, request, body.to_owned().into()).await
    }

    async fn send_bytes(&self, connection: &mut Http1, request: Builder, body: Bytes) -> Result<Incoming> {
        let request = request
            .header(HOST, "localhost")
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .body(Full::new(body))?;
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

/// A caller with one connection, which it opens again after a failure.
pub struct Site {
    gateways: Gateways,
    endpoint: Endpoint,
    prefix: String,
    connection: Option<Http1>,
}

impl Site {
    /// `prefix` is put before each path.
    pub fn new(gateways: &Gateways, endpoint: Endpoint, prefix: String) -> Self {
        Self {
            gateways: gateways.clone(),
            endpoint,
            prefix,
            connection: None,
        }
    }

    /// A caller of the same server, with a connection of its own.
    pub fn another(&self) -> Self {
        Self::new(&self.gateways, self.endpoint.clone(), self.prefix.clone())
    }

    /// Sends a request without a body, and returns the text of its successful response.
    pub async fn call(&mut self, method: Method, path: &str) -> Result<String> {
        let mut text = Vec::new();
        self.exchange(method, path, Bytes::new(), |part| text.extend_from_slice(part))
            .await?;
        Ok(String::from_utf8(text)?)
    }

    /// Sends a request, and passes each part of its successful response to `receive`.
    pub async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        mut receive: impl FnMut(&[u8]),
    ) -> Result<()> {
        let mut connection = match self.connection.take().filter(|open| !open.is_closed()) {
            Some(open) => open,
            None => self.endpoint.open_http1().await?,
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.prefix));
        let mut response = self.gateways.send_bytes(&mut connection, request, body).await?;
        while let Some(frame) = response.frame().await {
            if let Some(part) = frame?.data_ref() {
                receive(part);
            }
        }
        self.connection = Some(connection);
        Ok(())
    }
}
