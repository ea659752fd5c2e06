//! Gets an ID token through the user's browser: the authorization code flow with PKCE (RFC 7636) and a loopback redirect (RFC 8252).
//!
//! Any local program or web page can connect to the loopback port. A request without the random `state` is refused, and does not
//! end the wait. The manager verifies the ID token, so this module checks only its `nonce`.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use data_encoding::BASE64URL_NOPAD;
use futures::{StreamExt, stream::FuturesUnordered};
use reqwest::{Method, Url};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::issuer::{request, send};
use crate::{
    CliError,
    access::dashboard::{openers, start},
    client::types::SsoProvider,
    model::{CodeFlow, IssuerMetadata, OidcClient, issuer_url, text::escaped},
};

/// The time that the user has for signing in.
const PATIENCE: Duration = Duration::from_secs(600);

/// The limits of the loopback listener.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: u64 = 64 << 10;
const MAX_CONNECTIONS: usize = 32;

const CALLBACK: &str = "/callback";

type Query = BTreeMap<String, String>;

/// One attempt to sign in.
pub(super) struct Flow<'a> {
    provider: &'a SsoProvider,
    token_endpoint: Url,
    listener: TcpListener,
    state: String,
    code_flow: CodeFlow,
    /// The URL for the browser.
    link: Url,
}

/// The browser's request after the issuer has redirected it. It waits for the result of the sign-in.
pub(super) struct Redirect {
    stream: TcpStream,
    query: Query,
}

fn issuer_failed(provider: &SsoProvider, why: &str) -> CliError {
    CliError::local(
        format!("cannot sign in at the issuer `{}`: {why}", provider.issuer),
        "try again; if that fails too, ask an administrator to check the issuer and the client that is registered there",
    )
}

fn client(provider: &SsoProvider) -> OidcClient<'_> {
    OidcClient {
        issuer: &provider.issuer,
        client_id: &provider.client_id,
        secret: provider.public_client_secret.as_deref(),
        scopes: &provider.scopes,
        claims: &provider.claims,
    }
}

/// Returns an issuer's discovery document and its token endpoint.
async fn discover(provider: &SsoProvider) -> Result<(IssuerMetadata, Url), String> {
    let issuer = provider.issuer.as_str();
    let location = issuer_url(issuer, &IssuerMetadata::location(issuer))?;
    let document = send(request(Method::GET, location, provider.ca.as_deref())?).await?;
    let metadata = IssuerMetadata::parse(issuer, &document)?;
    let (_, token) = metadata.browser_endpoints(issuer)?;
    Ok((metadata, token))
}

impl<'a> Flow<'a> {
    /// Reads the issuer's discovery document, and listens on `port`, or on a free one if it is 0.
    pub async fn start(provider: &'a SsoProvider, port: u16) -> Result<Self, CliError> {
        let (metadata, token_endpoint) = discover(provider)
            .await
            .map_err(|why| issuer_failed(provider, &why))?;
        let unusable = |error: std::io::Error| {
            CliError::local(
                format!("cannot listen on port {port} of 127.0.0.1: {error}"),
                "stop the program that uses the port, or choose another one with --port",
            )
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .map_err(unusable)?;
        let redirect_uri = format!("http://{}{CALLBACK}", listener.local_addr().map_err(unusable)?);
        let state = BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>());
        let code_flow = CodeFlow::new(redirect_uri, rand::random());
        let link = code_flow.link(client(provider), &metadata, &state);
        Ok(Self {
            provider,
            token_endpoint,
            listener,
            state,
            code_flow,
            link: link.map_err(|why| issuer_failed(provider, &why))?,
        })
    }

    /// Shows the link, opens it unless `no_open` is set, and waits until the browser comes back.
    pub async fn authorize(&self, no_open: bool) -> Result<Redirect, CliError> {
        let link = self.link.as_str();
        eprintln!(
            "Sign in at {} with this link:\n{link}",
            escaped(&self.provider.issuer)
        );
        if !no_open && !openers(link).iter().any(|command| start(command)) {
            eprintln!("No browser was found: open the link yourself, or set BROWSER.");
        }
        let next = "run `quorate login --sso` again; if the browser is on another machine, choose a port with --port and forward it";
        match timeout(PATIENCE, self.wait_for_redirect()).await {
            Ok(Ok(redirect)) => Ok(redirect),
            Ok(Err(error)) => Err(CliError::local(
                format!("cannot accept the browser's connection: {error}"),
                next,
            )),
            Err(_) => Err(CliError::local(
                "the sign-in was not completed within 10 minutes",
                next,
            )),
        }
    }

    async fn wait_for_redirect(&self) -> std::io::Result<Redirect> {
        // Browsers open spare connections on which they send nothing, so several are read at once.
        let mut requests = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if requests.len() < MAX_CONNECTIONS => {
                    requests.push(timeout(REQUEST_TIMEOUT, read_redirect(accepted?.0, &self.state)));
                }
                Some(read) = requests.next() => {
                    if let Ok(Some(redirect)) = read {
                        return Ok(redirect);
                    }
                }
            }
        }
    }

    /// Exchanges the code of a redirect for the ID token.
    pub async fn id_token(&self, redirect: &Redirect) -> Result<String, CliError> {
        self.redeem(&redirect.query)
            .await
            .map_err(|why| issuer_failed(self.provider, &why))
    }

    async fn redeem(&self, query: &Query) -> Result<String, String> {
        let client = client(self.provider);
        let form = self.code_flow.form(client, client.code_in(query)?);
        let post = request(
            Method::POST,
            self.token_endpoint.clone(),
            self.provider.ca.as_deref(),
        )?
        .form(&form);
        self.code_flow.id_token(&send(post).await?)
    }
}

/// Reads a request, and refuses it unless it is the redirect with this `state`.
async fn read_redirect(mut stream: TcpStream, state: &str) -> Option<Redirect> {
    let target = read_target(&mut stream).await?;
    let url = Url::parse(&format!("http://127.0.0.1{target}")).ok()?;
    let query: Query = url.query_pairs().into_owned().collect();
    if url.path() == CALLBACK && query.get("state").is_some_and(|given| given == state) {
        return Some(Redirect { stream, query });
    }
    respond(
        stream,
        "400 Bad Request",
        "This request does not belong to the sign-in that is in progress.",
    )
    .await;
    None
}

/// Returns the target of a `GET`. It reads the headers too, because closing a socket with unread data resets the connection.
async fn read_target(stream: &mut TcpStream) -> Option<String> {
    let mut lines = BufReader::new(stream.take(MAX_REQUEST_BYTES)).lines();
    let first = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let (target, _) = first.strip_prefix("GET ")?.split_once(' ')?;
    Some(target.to_owned())
}

async fn respond(mut stream: TcpStream, status: &str, text: &str) {
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         Connection: close\r\n\r\n{text}",
        text.len()
    );
    // The terminal shows the result too, so it does not matter if the tab has been closed.
    let _ = stream.write_all(response.as_bytes()).await;
}

impl Redirect {
    /// Shows the result of the sign-in in the browser.
    pub async fn finish(self, succeeded: bool) {
        let (status, text) = match succeeded {
            true => ("200 OK", "You are signed in to Quorate. You can close this tab."),
            false => (
                "403 Forbidden",
                "The sign-in to Quorate failed. The terminal shows why.",
            ),
        };
        respond(self.stream, status, text).await;
    }
}
