//! The command line's own requests to an issuer.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use reqwest::{Method, RequestBuilder, Response, Url, header, redirect::Policy};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    CliError,
    backoff::retry_after,
    dns,
    model::{IssuerMetadata, error_chain, issuer_url, text::sanitize},
    security::{install_crypto, public_client},
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The delays before the repeats of a `GET` that failed temporarily.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];

/// Starts a request that trusts the system's root certificates, and those in `ca`. HTTPS goes through `HTTPS_PROXY` if it is set.
pub(super) fn request(method: Method, url: Url, ca: Option<&str>) -> Result<RequestBuilder, String> {
    install_crypto();
    let builder = reqwest::Client::builder()
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .dns_resolver(Arc::new(dns::Resolver))
        .timeout(TIMEOUT);
    let builder = if url.scheme() == "https" {
        let tls = public_client(ca).map_err(|error| error_chain(&error))?;
        builder
            .use_preconfigured_tls(Arc::unwrap_or_clone(tls))
            .https_only(true)
            .redirect(Policy::limited(4))
    } else {
        builder.no_proxy().redirect(Policy::none())
    };
    let client = builder.build().map_err(|error| error_chain(&error))?;
    Ok(client
        .request(method, url)
        .header(header::ACCEPT, "application/json"))
}

/// Only a `GET` is repeated, because an authorization code must not be used twice (RFC 6749, section 4.1.2).
async fn send_with_retries(request: RequestBuilder) -> reqwest::Result<Response> {
    let (client, request) = request.build_split();
    let request = request?;
    for delay in RETRY_DELAYS {
        let Some(copy) = request.try_clone().filter(|copy| *copy.method() == Method::GET) else {
            break;
        };
        let sent = client.execute(copy).await;
        let asked = match &sent {
            Ok(response) if matches!(response.status().as_u16(), 408 | 429 | 500..) => {
                retry_after(response.headers(), SystemTime::now()).unwrap_or_default()
            }
            Err(error) if !error.is_timeout() => Duration::ZERO,
            _ => return sent,
        };
        if asked > TIMEOUT {
            return sent;
        }
        sleep(delay.max(asked)).await;
    }
    client.execute(request).await
}

/// Sends a request, and returns the body of a successful response.
pub(super) async fn send(request: RequestBuilder) -> Result<Vec<u8>, String> {
    let mut response = send_with_retries(request)
        .await
        .map_err(|error| error_chain(&error))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| error_chain(&error))? {
        body.extend_from_slice(&chunk);
        if body.len() > IssuerMetadata::MAX_RESPONSE_BYTES {
            return Err("its response is too large".into());
        }
    }
    if response.status().is_success() {
        return Ok(body);
    }
    let details = ["error", "error_description"]
        .map(|name| field(&body, name))
        .into_iter()
        .flatten();
    let details: Vec<String> = [response.status().to_string()]
        .into_iter()
        .chain(details)
        .collect();
    Err(format!(
        "it responded with {}",
        sanitize(&details.join(": "), 400)
    ))
}

/// A text field of a JSON object.
pub(super) fn field(json: &[u8], name: &str) -> Option<String> {
    let object: Value = serde_json::from_slice(json).ok()?;
    object.get(name)?.as_str().map(str::to_owned)
}

/// Requests the JWT of this job if it runs in GitHub Actions, and returns `None` anywhere else.
pub(super) async fn github_jwt(audience: &str) -> Result<Option<String>, CliError> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    // GitHub sets these variables only for a job that has the permission.
    let next = match variable("ACTIONS_ID_TOKEN_REQUEST_URL") {
        Some(_) => "run the job again",
        None => "the job needs `permissions: id-token: write`, which pull requests from forks do not get",
    };
    let failed = |why: String| {
        CliError::local(
            format!("cannot get this job's JWT from GitHub Actions: {why}"),
            next,
        )
    };
    let (Some(url), Some(token)) = (
        variable("ACTIONS_ID_TOKEN_REQUEST_URL"),
        variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN"),
    ) else {
        return match variable("GITHUB_ACTIONS") {
            Some(_) => Err(failed("ACTIONS_ID_TOKEN_REQUEST_URL is not set".into())),
            None => Ok(None),
        };
    };
    let mut url = issuer_url(&url, &url).map_err(failed)?;
    url.query_pairs_mut().append_pair("audience", audience);
    let request = request(Method::GET, url, None)
        .map_err(failed)?
        .bearer_auth(token);
    let body = send(request).await.map_err(failed)?;
    field(&body, "value")
        .map(Some)
        .ok_or_else(|| failed("its response has no JWT".into()))
}
