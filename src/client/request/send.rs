//! Sending: which manager, and what may be repeated.

use std::{borrow::Cow, error::Error, io, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use reqwest::{
    Method, Response,
    header::{CONTENT_TYPE, HeaderName, HeaderValue, UPGRADE},
};
use rustls::{AlertDescription, CertificateError};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep, timeout};

use super::{attempts::Attempts, lenient::decode};
use crate::{Answer, Client, ClientError, Problem, model::error_chain};

/// The largest problem that is read: one may show a config of 256 KiB, escaped at worst sixfold.
const MAX_PROBLEM_BYTES: usize = 2 << 20;

/// How long a problem's body may take to arrive.
const PROBLEM_WITHIN: Duration = Duration::from_secs(2);

const KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The pause after all managers were tried.
const PAUSE: Duration = Duration::from_millis(100);

/// The lists below `/api/v1/` that take `?namespace=`.
const NAMESPACED_LISTS: [&str; 9] = [
    "agents",
    "configs",
    "events",
    "gateway/agents",
    "hub/dead-letters",
    "hub/mailboxes",
    "hub/topics",
    "migrations",
    "secrets",
];

/// What may be done when it is not known whether a manager took a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It is repeated: it changes nothing, or has an idempotency key.
    Always,
    /// It is only repeated when nobody took it.
    UntilTaken,
}

/// A request, ready to be sent more than once.
#[derive(Debug, Clone)]
pub(crate) struct Outgoing {
    pub method: Method,
    pub path: String,
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub body: Bytes,
    pub repeat: Repeat,
    /// How long one manager may take to answer, if that is longer than for others.
    pub within: Duration,
    /// Whether its idempotency key was made here, and not chosen by the caller.
    pub own_key: bool,
}

impl Outgoing {
    pub fn read(path: impl Into<String>) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            query: Vec::new(),
            headers: Vec::new(),
            body: Bytes::new(),
            repeat: Repeat::Always,
            within: Duration::ZERO,
            own_key: false,
        }
    }

    /// A write with a fresh idempotency key.
    pub fn write(method: Method, path: impl Into<String>) -> Self {
        let key = format!("{:032x}", rand::random::<u128>());
        // Hexadecimal digits are visible ASCII.
        let key = HeaderValue::try_from(key).unwrap_or(HeaderValue::from_static("0"));
        Self {
            method,
            own_key: true,
            ..Self::read(path)
        }
        .header(KEY, key)
    }

    /// With a key of the caller's choice in place of the one made here.
    pub fn key(mut self, key: HeaderValue) -> Self {
        self.own_key = false;
        self.header(KEY, key)
    }

    /// Without the key made here: from now on nobody can tell a repeat from another request.
    fn without_own_key(mut self) -> Self {
        if self.own_key {
            self.headers.retain(|(name, _)| *name != KEY);
            self.own_key = false;
            self.repeat = Repeat::UntilTaken;
        }
        self
    }

    /// A change that has no idempotency key, because it is none of the log.
    pub fn once(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            repeat: Repeat::UntilTaken,
            ..Self::read(path)
        }
    }

    /// Whether it is to change anything.
    fn changes(&self) -> bool {
        !self.method.is_safe()
    }

    /// Whether it changes the cluster or runs a command in it.
    fn has_effects(&self) -> bool {
        let is_dry_run =
            self.path == "/api/v1/dry-run" || self.query.iter().any(|(name, _)| *name == "dry_run");
        let is_exec = self.path.ends_with("/exec") && self.headers.iter().any(|(name, _)| *name == UPGRADE);
        self.changes() && !is_dry_run || is_exec
    }

    pub fn query(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.query.extend(value.map(|value| (name, value.to_string())));
        self
    }

    /// A JSON body.
    pub fn json(mut self, value: &impl Serialize) -> Result<Self, ClientError> {
        let body = serde_json::to_vec(value).map_err(|error| ClientError::Setup(error.to_string()))?;
        self.body = body.into();
        Ok(self.header(CONTENT_TYPE, HeaderValue::from_static("application/json")))
    }

    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.retain(|(known, _)| *known != name);
        self.headers.push((name, value));
        self
    }
}

/// What one manager made of a request.
enum Attempt {
    Answered(Response),
    /// It certainly took no effect here: try another manager.
    NotTaken(ClientError),
    /// It may have been taken.
    Unsure(String),
    /// It was taken, and no other manager would say anything else.
    Final(ClientError),
}

/// A request on its way. It is boxed, so that callers do not compile the HTTP stack again and prove again that it is `Send`.
type InFlight<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

impl Client {
    /// Sends a request to the managers in turn until one answers it.
    pub(crate) fn send<'a>(&'a self, request: &'a Outgoing) -> InFlight<'a, Response> {
        Box::pin(async move {
            if let Some(gate) = self.gate.as_ref().filter(|_| request.has_effects()) {
                gate.pass()?;
            }
            self.send_in_turn(&self.narrowed(request)).await
        })
    }

    /// Limits a request for a list to the client's namespace.
    fn narrowed<'a>(&self, request: &'a Outgoing) -> Cow<'a, Outgoing> {
        let list = request.path.strip_prefix("/api/v1/").unwrap_or_default();
        match &self.namespace {
            Some(namespace) if request.method == Method::GET && NAMESPACED_LISTS.contains(&list) => {
                Cow::Owned(request.clone().query("namespace", Some(namespace)))
            }
            _ => Cow::Borrowed(request),
        }
    }

    async fn send_in_turn(&self, request: &Outgoing) -> Result<Response, ClientError> {
        let inner = &self.inner;
        let mut attempts = Attempts::new(inner.limits, inner.endpoints.len());
        let first = inner.preferred.load(Ordering::Relaxed);
        loop {
            let mut asked = false;
            for turn in 0..inner.endpoints.len() {
                let index = (first + turn) % inner.endpoints.len();
                let Some(within) = attempts.allowed(index, request.repeat) else {
                    continue;
                };
                asked = true;
                let began = Instant::now();
                let attempt = self.attempt(index, request, within.max(request.within)).await;
                let took = began.elapsed();
                self.trace(index, request, &attempt, took);
                match attempt {
                    Attempt::Answered(response) => {
                        inner.preferred.store(index, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Attempt::Final(error) => return Err(error),
                    Attempt::NotTaken(error) => attempts.not_taken(index, took, error),
                    Attempt::Unsure(why) if request.repeat == Repeat::UntilTaken => {
                        return Err(ClientError::Unknown(why));
                    }
                    Attempt::Unsure(why) => attempts.unsure(index, took, why),
                }
            }
            if !asked || attempts.left() <= PAUSE {
                return Err(attempts.error(request.changes()));
            }
            sleep(PAUSE).await;
        }
    }

    fn trace(&self, index: usize, request: &Outgoing, attempt: &Attempt, took: Duration) {
        let Some(tell) = self.inner.trace else { return };
        let came = match attempt {
            Attempt::Answered(response) => response.status().to_string(),
            Attempt::NotTaken(ClientError::Unavailable(why)) | Attempt::Unsure(why) => why.clone(),
            Attempt::NotTaken(error) | Attempt::Final(error) => error.to_string(),
        };
        let query: Vec<_> = request
            .query
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let (endpoint, mark) = (
            &self.inner.endpoints[index],
            if query.is_empty() { "" } else { "?" },
        );
        let (method, path, query) = (&request.method, &request.path, query.join("&"));
        tell(&format!(
            "{method} {endpoint}{path}{mark}{query} ({took:.1?}): {came}"
        ));
    }

    async fn attempt(&self, index: usize, request: &Outgoing, within: Duration) -> Attempt {
        let endpoint = &self.inner.endpoints[index];
        let mut outgoing = self
            .inner
            .http
            .request(request.method.clone(), format!("{endpoint}{}", request.path))
            .query(&request.query)
            .headers(self.inner.headers.clone())
            .body(request.body.clone());
        for (name, value) in &request.headers {
            outgoing = outgoing.header(name, value);
        }
        let sent = timeout(within, outgoing.send()).await;
        let response = match sent {
            Err(_) => return Attempt::Unsure(format!("{endpoint} did not respond in time")),
            Ok(Err(error)) if error.is_connect() || error.is_builder() => {
                let why = format!("{endpoint}: {}", chain(&error));
                return Attempt::NotTaken(ClientError::Unavailable(why));
            }
            Ok(Err(error)) => return Attempt::Unsure(format!("{endpoint}: {}", chain(&error))),
            Ok(Ok(response)) => response,
        };
        match response.status().as_u16() {
            429 | 503 => Attempt::NotTaken(refused(response).await),
            504 => match refused(response).await {
                silence if silence.code() == Some("no_reply") => Attempt::Final(silence),
                ClientError::Refused(problem) => Attempt::Unsure(problem.detail),
                other => Attempt::Unsure(other.to_string()),
            },
            _ => Attempt::Answered(response),
        }
    }

    /// Sends a request and takes the whole answer.
    pub(crate) fn call(&self, request: Outgoing) -> InFlight<'_, Answer> {
        Box::pin(self.send_and_read(request))
    }

    async fn send_and_read(&self, request: Outgoing) -> Result<Answer, ClientError> {
        let request = if self.inner.keys {
            request
        } else {
            request.without_own_key()
        };
        let response = self.send(&request).await?;
        let status = response.status().as_u16();
        if status >= 400 {
            return Err(match refused(response).await {
                ClientError::Answer(why) if request.changes() && status >= 500 => ClientError::Unknown(why),
                error => error,
            });
        }
        let headers = response.headers().clone();
        let read = timeout(self.inner.limits.attempt, response.bytes()).await;
        let broke = |why: String| {
            if request.changes() {
                ClientError::Unknown(format!(
                    "the change was accepted, but the response was interrupted: {why}"
                ))
            } else {
                ClientError::Unavailable(why)
            }
        };
        let body = read
            .map_err(|_| broke("timed out reading the response".into()))?
            .map_err(|error| broke(chain(&error)))?;
        Ok(Answer {
            status,
            headers,
            body,
        })
    }

    /// Sends a request whose answer is JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, request: Outgoing) -> Result<T, ClientError> {
        let changes = request.changes();
        let answer = self.call(request).await?;
        decode(&answer.body).map_err(|error| invalid_response(&error, changes))
    }
}

/// A change whose response cannot be read has an unknown outcome.
fn invalid_response(error: &dyn Error, is_change: bool) -> ClientError {
    if is_change {
        ClientError::Unknown(format!("invalid response: {error}"))
    } else {
        ClientError::Answer(error.to_string())
    }
}

/// The problem in an error answer, read within bounds: whoever answers may be no manager at all.
pub(crate) async fn refused(mut response: Response) -> ClientError {
    let status = response.status();
    let mut body = Vec::new();
    let whole = timeout(PROBLEM_WITHIN, async {
        while let Ok(Some(chunk)) = response.chunk().await {
            if body.len() + chunk.len() > MAX_PROBLEM_BYTES {
                return;
            }
            body.extend_from_slice(&chunk);
        }
    });
    // Late or broken off, what has come says whether it is a problem.
    let _ = whole.await;
    match serde_json::from_slice::<Problem>(&body) {
        Ok(problem) => ClientError::Refused(Box::new(problem)),
        Err(_) => ClientError::Answer(format!("status {status} without a Quorate error in the body")),
    }
}

/// The causes of an error, which say what really happened; its own words name the address only.
pub(crate) fn chain(error: &reqwest::Error) -> String {
    let causes = error.source().map_or_else(|| error.to_string(), error_chain);
    let no_http = || is_no_http(error).then_some(NO_HTTP);
    match tls_error(error).and_then(meaning).or_else(no_http) {
        Some(meaning) => format!("{meaning} ({causes})"),
        None => causes,
    }
}

/// Said where `http://` meets a port of managers or runners.
const NO_HTTP: &str = "this port does not serve plain HTTP: use `https://`, or check that it is the API port";

/// Whether what was answered is not HTTP.
fn is_no_http(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref().is_some_and(hyper::Error::is_parse) || error.source().is_some_and(is_no_http)
}

/// What TLS says is wrong, wherever it is among the causes.
fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    let inner = inner.and_then(|inner| tls_error(inner));
    let here = inner.or_else(|| error.downcast_ref());
    here.or_else(|| error.source().and_then(tls_error))
}

/// What somebody has mixed up whose connection fails like this.
fn meaning(error: &rustls::Error) -> Option<&'static str> {
    match error {
        rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => {
            Some("this port is for managers or runners; use the API port (`api.listen`, 7400 by default)")
        }
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            Some("the server's certificate was not issued by the given cluster CA")
        }
        rustls::Error::InvalidMessage(_) => {
            Some("this port does not use TLS: use `http://`, or check the port number")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_were_made_here_are_left_out() {
        let write = || Outgoing::write(Method::PUT, "/x");
        let keys = |request: &Outgoing| request.headers.iter().filter(|(name, _)| *name == KEY).count();
        assert_eq!((keys(&write()), write().repeat), (1, Repeat::Always));
        // Without a key a repeat may be a second effect.
        let bare = write().without_own_key();
        assert_eq!((keys(&bare), bare.repeat), (0, Repeat::UntilTaken));
        let chosen = write().key(HeaderValue::from_static("mine")).without_own_key();
        assert_eq!((keys(&chosen), chosen.repeat), (1, Repeat::Always));
        assert_eq!(Outgoing::read("/x").without_own_key().repeat, Repeat::Always);
    }
}
