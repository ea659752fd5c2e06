//! The command line's own requests to an issuer.

use std::{sync::Arc, time::Duration};

use reqwest::{Method, RequestBuilder, Url, header, redirect::Policy};
use serde_json::Value;

use crate::{
    cli::CliError,
    dns,
    model::{IssuerMetadata, error_chain, issuer_url, text::sanitize},
    security::{install_crypto, public_client},
};

const TIMEOUT: Duration = Duration::from_secs(30);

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

/// Sends a request, and returns the body of a successful response.
pub(super) async fn send(request: RequestBuilder) -> Result<Vec<u8>, String> {
    let mut response = request.send().await.map_err(|error| error_chain(&error))?;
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
    let failed = |why: String| {
        CliError::local(
            format!("cannot get this job's JWT from GitHub Actions: {why}"),
            "the job needs `permissions: id-token: write`, which pull requests from forks do not get",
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
