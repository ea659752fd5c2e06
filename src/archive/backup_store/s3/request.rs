//! Sends signed requests to S3, with timeouts and retries. No error contains a URL, because its query is a credential.
//!
//! The error codes are listed at <https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html>.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use reqwest::{Client, Method, Response, Url, header::CONTENT_LENGTH, redirect::Policy};
use tokio::time::{sleep, timeout};

use crate::{
    backoff::retry_after,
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

/// A request is not repeated if the server asks for a longer delay than this. The schedule retries the whole backup.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

pub(super) const CONTENT_MD5: &str = "content-md5";

/// The largest XML response.
const MAX_TEXT_BYTES: usize = 8 << 20;

/// Why a request to S3 failed.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("cannot use S3: {0}")]
    Setup(String),
    #[error("cannot reach S3 to {what}: {cause}")]
    Unreachable { what: &'static str, cause: String },
    #[error("S3 refused to {what}: {status} {code}{message}{}", advice(code))]
    Refused {
        what: &'static str,
        status: u16,
        code: String,
        /// Empty, or the server's explanation in parentheses after a space.
        message: String,
        retry_after: Duration,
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
        "ExpiredToken" | "InvalidToken" => "; renew AWS_SESSION_TOKEN",
        "InvalidObjectState" => "; restore the object from its archive storage class first",
        "QuotaExceeded" | "XMinioStorageFull" => "; free up space in the bucket, or raise its quota",
        _ => "",
    }
}

impl S3Error {
    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        let codes = [
            "BadDigest",
            "IncompleteBody",
            "InternalError",
            "OperationAborted",
            "RequestTimeout",
            "ServiceUnavailable",
            "SlowDown",
        ];
        match self {
            Self::Unreachable { .. }
            | Self::Refused {
                status: 408 | 429 | 500..,
                ..
            } => true,
            Self::Refused { code, .. } => codes.contains(&code.as_str()),
            Self::Setup(_) | Self::NotS3 => false,
        }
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

    fn refused(what: &'static str, status: u16, body: &str, retry_after: Duration) -> Self {
        let code = sanitize(element(body, "<Code>").unwrap_or("without an error code"), 80);
        // A message that quotes the request's URL would reveal its signature.
        let message =
            element(body, "<Message>").filter(|text| !text.is_empty() && !text.contains("X-Amz-Signature="));
        let message = message
            .map(|text| format!(" ({})", sanitize(text, 300)))
            .unwrap_or_default();
        Self::Refused {
            what,
            status,
            code,
            message,
            retry_after,
        }
    }
}

/// The text that follows an opening tag.
fn element<'a>(xml: &'a str, tag: &str) -> Option<&'a str> {
    Some(xml.split_once(tag)?.1.split_once('<')?.0)
}

/// Repeats a request after a temporary error.
async fn with_retries<T, F>(request: impl Fn() -> F) -> Result<T, S3Error>
where
    F: Future<Output = Result<T, S3Error>>,
{
    for delay in RETRY_DELAYS {
        let error = match request().await {
            Err(error) if error.is_temporary() => error,
            result => return result,
        };
        match error {
            S3Error::Refused { retry_after, .. } if retry_after > MAX_RETRY_AFTER => return Err(error),
            S3Error::Refused { retry_after, .. } => sleep(delay.max(retry_after)).await,
            _ => sleep(delay).await,
        }
    }
    request().await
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
        with_retries(|| self.send_once(what, method.clone(), url.clone(), body.clone(), None)).await
    }

    /// Uploads a part with its MD5 digest in base64.
    pub(super) async fn put(&self, url: Url, part: Bytes, md5: &str) -> Result<Response, S3Error> {
        with_retries(|| self.send_once("upload a part", Method::PUT, url.clone(), part.clone(), Some(md5)))
            .await
    }

    async fn send_once(
        &self,
        what: &'static str,
        method: Method,
        url: Url,
        body: Bytes,
        md5: Option<&str>,
    ) -> Result<Response, S3Error> {
        let limit = SILENCE + Duration::from_secs(body.len() as u64 / MIN_RATE);
        let has_body = method == Method::PUT || method == Method::POST;
        let mut request = self.0.request(method, url);
        if let Some(md5) = md5 {
            request = request.header(CONTENT_MD5, md5);
        }
        if has_body {
            // Some servers require the length even of an empty body.
            request = request.header(CONTENT_LENGTH, body.len()).body(body);
        }
        let response = within(what, limit, request.send()).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let asked = retry_after(response.headers(), SystemTime::now()).unwrap_or_default();
        let text = Download { what, response }.text().await.unwrap_or_default();
        Err(S3Error::refused(what, status.as_u16(), &text, asked))
    }

    /// Like [`Self::send`], and returns the XML of the response.
    pub(super) async fn text(
        &self,
        what: &'static str,
        method: Method,
        url: Url,
        body: Bytes,
    ) -> Result<String, S3Error> {
        with_retries(|| self.text_once(what, method.clone(), url.clone(), body.clone())).await
    }

    async fn text_once(
        &self,
        what: &'static str,
        method: Method,
        url: Url,
        body: Bytes,
    ) -> Result<String, S3Error> {
        let response = self.send_once(what, method, url, body, None).await?;
        let text = Download { what, response }.text().await?;
        // The completion of an upload can fail after its status was sent.
        if text.contains("<Error>") {
            return Err(S3Error::refused(what, 200, &text, Duration::ZERO));
        }
        Ok(text)
    }
}
