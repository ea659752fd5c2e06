//! A request from the gateway's callers to an agent, with the header rules of an ordinary reverse proxy.
//!
//! Unlike in the API's proxy, pages may run scripts, set cookies and redirect anywhere. An agent that is served below a path prefix
//! has its redirects and cookies moved below that prefix, and cannot send the headers that act on the whole origin.

use std::{mem, net::IpAddr, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, Uri, header, request::Parts},
    response::Response,
};
use hyper::{body::Body as _, upgrade::OnUpgrade};

use super::{
    Relayed, Release, Upstream, deadline,
    rules::{self, text},
};
use crate::{http::Problem, model::ProxyPeer};

/// Response headers that would speak for the gateway.
const OF_THE_GATEWAY: &[&str] = &["quorate-", "alt-svc"];

/// Response headers that act on the whole origin, which agents below a path prefix share.
const OF_THE_ORIGIN: &[&str] = &[
    "clear-site-data",
    "nel",
    "report-to",
    "service-worker-allowed",
    "strict-transport-security",
];

/// What the gateway tells an agent about a request.
#[derive(Debug)]
pub(crate) struct Forwarded<'a> {
    pub client: IpAddr,
    pub scheme: &'static str,
    pub host: &'a str,
    /// Whether the first segment of the path names the agent.
    pub has_prefix: bool,
    /// The name of the caller's token.
    pub token: Option<&'a str>,
}

/// A validated request. Its path is the one that the agent sees.
#[derive(Debug)]
pub(crate) struct PublicRequest {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    body: Body,
    upgrade: Option<OnUpgrade>,
    prefix: String,
    host: String,
    /// Whether the agent gets `Host: localhost`, as servers that guard against DNS rebinding require.
    is_local: bool,
}

/// Why a request got no response.
#[derive(Debug)]
pub(crate) struct PublicFailure {
    pub problem: Problem,
    /// The request, if it is safe to send it again over another connection.
    pub retry: Option<Box<PublicRequest>>,
}

impl PublicRequest {
    /// Validates a request, and replaces the headers with which its sender could impersonate the gateway.
    pub fn new(mut head: Parts, body: Body, forwarded: &Forwarded<'_>) -> Result<Self, Problem> {
        let (prefix, uri) = rules::divide(&head.uri, forwarded.has_prefix.into())?;
        let caller = forwarded.token.map(|name| text(&format!("token:{name}")));
        let ours = [
            (rules::HOPS, Some(rules::next_hop(&head.headers)?.into())),
            (rules::CALLER, caller),
            ("quorate-key", head.headers.get("quorate-key").cloned()),
            (
                "authorization",
                head.headers.get("quorate-authorization").cloned(),
            ),
            ("x-forwarded-for", Some(text(&forwarded.client.to_string()))),
            ("x-forwarded-host", Some(text(forwarded.host))),
            ("x-forwarded-proto", Some(text(forwarded.scheme))),
            (rules::PREFIX, forwarded.has_prefix.then(|| text(&prefix))),
        ];
        let received = head.version;
        let upgrade = rules::reframe(&mut head, &body)?;
        if upgrade.is_none() {
            head.headers.remove(header::CONNECTION);
        }
        rules::add_via(&mut head.headers, received);
        rules::replace_claims(&mut head.headers, ours);
        Ok(Self {
            method: head.method,
            uri,
            headers: head.headers,
            body,
            upgrade,
            prefix,
            host: forwarded.host.to_owned(),
            is_local: false,
        })
    }

    /// Makes it look like a request from the agent's own machine. The caller must have validated `Origin`.
    pub fn make_local(&mut self) {
        self.is_local = true;
        self.headers.remove(header::ORIGIN);
    }

    /// Whether it asks to switch protocols.
    pub fn is_upgrade(&self) -> bool {
        self.upgrade.is_some()
    }

    /// The value of a header, if it is visible ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Takes the body, to be read and put back with [`Self::set_body`].
    pub fn take_body(&mut self) -> Body {
        mem::take(&mut self.body)
    }

    /// Replaces the body.
    pub fn set_body(&mut self, body: Bytes) {
        self.headers.remove(header::TRANSFER_ENCODING);
        self.headers.insert(header::CONTENT_LENGTH, body.len().into());
        self.body = body.into();
    }

    /// Another request from the same caller, with the same headers.
    pub fn sibling(&self, method: Method, uri: Uri, body: Bytes) -> Self {
        let mut sibling = self.without_body();
        (sibling.method, sibling.uri) = (method, uri);
        sibling.set_body(body);
        sibling
    }

    fn without_body(&self) -> Self {
        Self {
            method: self.method.clone(),
            uri: self.uri.clone(),
            headers: self.headers.clone(),
            body: Body::empty(),
            upgrade: None,
            prefix: self.prefix.clone(),
            host: self.host.clone(),
            is_local: self.is_local,
        }
    }

    /// Sends it to `peer`. The response must start within `wait` after the last part of the body that was sent.
    pub async fn send(
        mut self,
        upstream: Upstream,
        peer: &ProxyPeer,
        wait: Duration,
        release: Release,
    ) -> Result<Response, PublicFailure> {
        // A Unix socket has no port, but servers such as the MCP SDK for Python accept `localhost` only with one.
        let port = peer.port.unwrap_or(80);
        let local = format!("localhost:{port}");
        let host = text(if self.is_local { &local } else { &self.host });
        self.headers.insert(header::HOST, host);
        let is_repeatable = self.method.is_safe() && self.body.is_end_stream();
        let (body, expired) = deadline::after_upload(self.take_body(), wait);
        let mut request = Request::new(body);
        (*request.method_mut(), *request.uri_mut()) = (self.method.clone(), self.uri.clone());
        *request.headers_mut() = match is_repeatable {
            true => self.headers.clone(),
            false => mem::take(&mut self.headers),
        };
        let mut response = match upstream
            .send(request, self.upgrade.clone(), expired, release)
            .await
        {
            Ok(response) => response,
            Err(failure) => {
                let may_retry = failure.unsent.is_some() || is_repeatable && failure.is_disconnect;
                if let Some((head, body)) = failure.unsent.map(|request| request.into_parts()) {
                    (self.headers, self.body) = (head.headers, body);
                }
                return Err(PublicFailure {
                    problem: failure.problem,
                    retry: may_retry.then(|| Box::new(self)),
                });
            }
        };
        self.publish(response.headers_mut(), port);
        rules::name_target(response.headers_mut(), peer);
        response.extensions_mut().insert(Relayed);
        Ok(response)
    }

    /// Adapts the headers of a response to the URL at which the caller sees the agent.
    fn publish(&self, headers: &mut HeaderMap, port: u16) {
        rules::remove(headers, OF_THE_GATEWAY);
        if let Some(location) = headers.get(header::LOCATION).and_then(|to| to.to_str().ok()) {
            let (local, loopback) = (format!("localhost:{port}"), format!("127.0.0.1:{port}"));
            let hosts = [self.host.as_str(), &local, &loopback];
            if let Some(below) = rules::within(location, &self.prefix, self.uri.path(), &hosts) {
                headers.insert(header::LOCATION, text(&below));
            }
        }
        if self.prefix.is_empty() {
            return;
        }
        rules::remove(headers, OF_THE_ORIGIN);
        if let header::Entry::Occupied(mut cookies) = headers.entry(header::SET_COOKIE) {
            for cookie in cookies.iter_mut() {
                *cookie = cookie_below(cookie, &self.prefix).unwrap_or_else(|| cookie.clone());
            }
        }
    }
}

/// Moves a cookie's `Path` below `prefix`. A `__Host-` cookie stays as it is, because browsers accept it only with `Path=/`.
fn cookie_below(cookie: &HeaderValue, prefix: &str) -> Option<HeaderValue> {
    let (pair, attributes) = str::from_utf8(cookie.as_bytes()).ok()?.split_once(';')?;
    if pair.starts_with("__Host-") {
        return None;
    }
    let moved = attributes.split(';').map(|attribute| {
        let (name, value) = attribute.split_once('=').unwrap_or_default();
        let path = value.trim();
        let is_below = path
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if !name.trim().eq_ignore_ascii_case("path") || !path.starts_with('/') || is_below {
            return format!(";{attribute}");
        }
        format!("; Path={prefix}{}", if path == "/" { "" } else { path })
    });
    HeaderValue::from_bytes((pair.to_owned() + &moved.collect::<String>()).as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_move_below_the_prefix() {
        for (sent, expected) in [
            ("a=1; Path=/; HttpOnly", "a=1; Path=/web; HttpOnly"),
            ("a=path=/;path = /admin", "a=path=/; Path=/web/admin"),
            ("a=1; Path=/web/x", "a=1; Path=/web/x"),
            ("a=1; Path=/website", "a=1; Path=/web/website"),
            ("a=1; Secure", "a=1; Secure"),
            ("__Host-a=1; Path=/; Secure", "__Host-a=1; Path=/; Secure"),
        ] {
            assert_eq!(cookie_below(&text(sent), "/web").unwrap_or(text(sent)), expected);
        }
    }
}
