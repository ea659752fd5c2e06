//! Fetches an issuer's discovery document and its keys.
//!
//! The issuer chooses further URLs, in its document and in redirects. Each of them passes the same checks as its own.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use reqwest::{Response, StatusCode, Url, header};
use tokio::time::timeout;

use super::keys::KeySet;
use crate::{
    backoff::retry_after,
    destinations::Destinations,
    dns,
    model::{IssuerMetadata, error_chain, issuer_url, text::sanitize},
    security::{install_crypto, public_client},
    task::run_blocking,
};

/// The timeout for all requests of one fetch together.
const TIMEOUT: Duration = Duration::from_secs(10);

const MAX_REDIRECTS: usize = 3;

/// Why a fetch failed.
pub(super) struct FetchError {
    /// It continues a sentence about the issuer.
    pub why: String,
    /// The delay that the issuer has asked for, or zero.
    pub retry_after: Duration,
}

impl From<String> for FetchError {
    fn from(why: String) -> Self {
        Self {
            why: sanitize(&why, 512),
            retry_after: Duration::ZERO,
        }
    }
}

/// The parameters of one fetch.
pub(super) struct Fetch<'a> {
    pub issuer: &'a str,
    /// Root certificates in addition to the system's, in PEM.
    pub ca: &'a str,
    pub destinations: &'a Destinations,
}

impl Fetch<'_> {
    pub async fn run(&self) -> Result<(IssuerMetadata, KeySet), FetchError> {
        let fetched = timeout(TIMEOUT, self.metadata_and_keys()).await;
        fetched.map_err(|_| format!("it did not respond within {TIMEOUT:?}"))?
    }

    /// Sends a form to one of the issuer's endpoints, and returns the body of its response.
    pub async fn post(&self, url: Url, form: &[(&str, &str)]) -> Result<Vec<u8>, String> {
        let exchange = async {
            let request = self
                .client(&url)
                .await?
                .post(url)
                .header(header::ACCEPT, "application/json");
            let response = request
                .form(form)
                .send()
                .await
                .map_err(|error| error_chain(&error))?;
            read(response).await.map_err(|error| error.why)
        };
        let done = timeout(TIMEOUT, exchange).await;
        done.map_err(|_| format!("it did not respond within {TIMEOUT:?}"))?
    }

    async fn metadata_and_keys(&self) -> Result<(IssuerMetadata, KeySet), FetchError> {
        let location = IssuerMetadata::location(self.issuer);
        let mut response = self.get(&location).await?;
        if response.status() == StatusCode::NOT_FOUND {
            // An OAuth server without OpenID Connect has its document here (RFC 8414, section 3.1).
            let url = issuer_url(self.issuer, self.issuer)?;
            let (origin, path) = (
                url.origin().ascii_serialization(),
                url.path().trim_end_matches('/'),
            );
            let other = self
                .get(&format!("{origin}/.well-known/oauth-authorization-server{path}"))
                .await?;
            if other.status().is_success() {
                response = other;
            }
        }
        let metadata = IssuerMetadata::parse(self.issuer, &read(response).await?)?;
        let response = self.get(&metadata.jwks_uri).await?;
        let keys = KeySet::parse(&read(response).await?)?;
        Ok((metadata, keys))
    }

    async fn get(&self, location: &str) -> Result<Response, String> {
        let mut url = issuer_url(self.issuer, location)?;
        for _ in 0..=MAX_REDIRECTS {
            let client = self.client(&url).await?;
            let request = client.get(url.clone()).header(header::ACCEPT, "application/json");
            let response = request.send().await.map_err(|error| error_chain(&error))?;
            let target = response
                .headers()
                .get(header::LOCATION)
                .filter(|_| response.status().is_redirection());
            let target = target.and_then(|target| url.join(target.to_str().ok()?).ok());
            match target {
                Some(target) => url = issuer_url(self.issuer, target.as_str())?,
                None => return Ok(response),
            }
        }
        Err(format!("{location} redirects more than {MAX_REDIRECTS} times"))
    }

    /// A client that connects only to the checked addresses of the URL's host, so that a second lookup cannot lead elsewhere.
    async fn client(&self, url: &Url) -> Result<reqwest::Client, String> {
        let (host, port) = (
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or(443),
        );
        let addresses = dns::resolve(host, port)
            .await
            .map_err(|error| error.to_string())?;
        for address in &addresses {
            let checked = self.destinations.check(*address).await;
            checked.map_err(|why| format!("cannot connect to {host}: {why}"))?;
        }
        let tls = if url.scheme() == "https" {
            let ca = self.ca.to_owned();
            let tls = run_blocking(move || public_client(Some(ca.as_str()))).await;
            Some(
                tls.map_err(|error| error.to_string())?
                    .map_err(|error| error_chain(&error))?,
            )
        } else {
            None
        };
        install_crypto();
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .dns_resolver(Arc::new(dns::Resolver))
            .resolve_to_addrs(host, &addresses)
            .redirect(reqwest::redirect::Policy::none());
        if let Some(tls) = tls {
            builder = builder.use_preconfigured_tls(Arc::unwrap_or_clone(tls));
        }
        builder.build().map_err(|error| error_chain(&error))
    }
}

async fn read(mut response: Response) -> Result<Vec<u8>, FetchError> {
    if !response.status().is_success() {
        let why = format!("{} responded with {}", response.url(), response.status());
        let retry_after = retry_after(response.headers(), SystemTime::now()).unwrap_or_default();
        return Err(FetchError {
            retry_after,
            ..FetchError::from(why)
        });
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| error_chain(&error))? {
        body.extend_from_slice(&chunk);
        if body.len() > IssuerMetadata::MAX_RESPONSE_BYTES {
            let limit = IssuerMetadata::MAX_RESPONSE_BYTES >> 10;
            return Err(format!("{} is larger than {limit} KiB", response.url()).into());
        }
    }
    Ok(body)
}
