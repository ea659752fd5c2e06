//! Sends signed requests to S3, with timeouts and retries. No error contains a URL, because its query is a credential.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use reqwest::{Client, Method, Response, Url, header::CONTENT_LENGTH, redirect::Policy};
use tokio::time::{sleep, timeout};

use crate::{
    dns::Resolver,
    model::{error_chain, text::sanitize},
    security::{install_crypto, public_client},
    task::run_blocking,
};

const CONNECT: Duration = Duration::from_secs(10);

/// How long the server may be silent.
const SILENCE: Duration = Duration::from_secs(60);

/// The slowest upload that does not time out, in bytes per second.
const MIN_RATE: u64 = 32 << 10;

/// The delays before the repeats of a request that failed temporarily.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// The largest XML response.
const MAX_TEXT_BYTES: usize = 8 << 20;

/// Why a request to S3 failed.
#[derive(Debug, thiserror::Error)]
#[doc(hidden)]
pub enum S3Error {
    #[error("cannot use S3: {0}")]
    Setup(String),
    #[error("cannot reach S3 to {what}: {cause}")]
    Unreachable { what: &'static str, cause: String },
    #[error("S3 refused to {what}: {status} {code}{}", advice(code))]
    Refused {
        what: &'static str,
        status: u16,
        code: String,
    },
    #[error("the server's response is not that of an S3 API: check the URL")]
    NotS3,
}

fn advice(code: &str) -> &'static str {
    match code {
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" => "; check the access key and the secret key",
        "AccessDenied" => "; check the key's permissions, and this machine's clock",
        "NoSuchBucket" => "; create the bucket, or correct the URL",
        "PermanentRedirect" | "AuthorizationQueryParametersError" => "; check the region",
        "RequestTimeTooSkewed" => "; correct this machine's clock",
        _ => "",
    }
}

impl S3Error {
    fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Refused {
                    status: 429 | 500..,
                    ..
                }
        )
    }

    /// Whether the request would fail in the same way from any machine.
    pub fn is_misconfiguration(&self) -> bool {
        let codes = [
            "InvalidAccessKeyId",
            "SignatureDoesNotMatch",
            "NoSuchBucket",
            "PermanentRedirect",
            "AuthorizationQueryParametersError",
        ];
        matches!(self, Self::Refused { code, .. } if codes.contains(&code.as_str()))
    }

    fn refused(what: &'static str, status: u16, body: &str) -> Self {
        let code = body
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split_once('<'));
        let code = sanitize(code.map_or("without an error code", |(code, _)| code), 80);
        Self::Refused { what, status, code }
    }
}

/// Waits for one step of a request.
async fn within<T>(
    what: &'static str,
    limit: Duration,
    step: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, S3Error> {
    let cause = match timeout(limit, step).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => error_chain(&error.without_url()),
        Err(_) => format!("no response within {limit:?}"),
    };
    Err(S3Error::Unreachable { what, cause })
}

/// The body of a response.
pub(in crate::backup_store) struct Download {
    pub(super) what: &'static str,
    pub(super) response: Response,
}

impl Download {
    pub(in crate::backup_store) async fn next(&mut self) -> Result<Option<Bytes>, S3Error> {
        within(self.what, SILENCE, self.response.chunk()).await
    }

    async fn text(mut self) -> Result<String, S3Error> {
        let mut text = Vec::new();
        while let Some(bytes) = self.next().await? {
            text.extend_from_slice(&bytes);
            if text.len() > MAX_TEXT_BYTES {
                return Err(S3Error::NotS3);
            }
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

pub(super) struct Http(Client);

impl Http {
    /// A client for the server of `url`, which trusts the system's root certificates.
    pub(super) async fn new(url: &Url) -> Result<Self, S3Error> {
        let setup = |error: &dyn std::error::Error| S3Error::Setup(error_chain(error));
        let mut client = Client::builder()
            .no_proxy()
            .dns_resolver(Arc::new(Resolver))
            .redirect(Policy::none())
            .connect_timeout(CONNECT);
        if url.scheme() == "https" {
            let tls = run_blocking(|| public_client(None)).await;
            let tls = tls.map_err(|error| setup(&error))?;
            let tls = tls.map_err(|error| setup(&error))?;
            client = client.use_preconfigured_tls(Arc::unwrap_or_clone(tls));
        } else {
            // Plain HTTP needs no root certificates, but reqwest panics without a TLS provider.
            install_crypto();
        }
        client.build().map(Self).map_err(|error| setup(&error))
    }

    /// Returns a successful response. `what` completes "S3 refused to".
    pub(super) async fn send(
        &self,
        what: &'static str,
        method: Method,
        url: Url,
        body: Bytes,
    ) -> Result<Response, S3Error> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let sent = self.send_once(what, method.clone(), url.clone(), body.clone());
            match (sent.await, delays.next()) {
                (Err(error), Some(delay)) if error.is_temporary() => sleep(delay).await,
                (result, _) => return result,
            }
        }
    }

    async fn send_once(
        &self,
        what: &'static str,
        method: Method,
        url: Url,
        body: Bytes,
    ) -> Result<Response, S3Error> {
        let limit = SILENCE + Duration::from_secs(body.len() as u64 / MIN_RATE);
        let has_body = method == Method::PUT || method == Method::POST;
        let mut request = self.0.request(method, url);
        if has_body {
            // Some servers require the length even of an empty body.
            request = request.header(CONTENT_LENGTH, body.len()).body(body);
        }
        let response = within(what, limit, request.send()).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let text = Download { what, response }.text().await.unwrap_or_default();
        Err(S3Error::refused(what, status.as_u16(), &text))
    }

    /// Like [`Self::send`], and returns the XML of the response.
    pub(super) async fn text(
        &self,
        what: &'static str,
        method: Method,
        url: Url,
        body: Bytes,
    ) -> Result<String, S3Error> {
        let response = self.send(what, method, url, body).await?;
        let text = Download { what, response }.text().await?;
        // The completion of an upload can fail after its status was sent.
        if text.contains("<Error>") {
            return Err(S3Error::refused(what, 200, &text));
        }
        Ok(text)
    }
}
