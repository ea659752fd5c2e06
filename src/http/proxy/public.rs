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
    rules::{self, Place, after_segments, text},
};
use crate::{Problem, model::ProxyPeer};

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
pub struct Forwarded<'a> {
    pub client: IpAddr,
    pub scheme: &'static str,
    pub host: &'a str,
    /// Whether the first segment of the path names the agent.
    pub has_prefix: bool,
    /// Whether the agent adds that segment to its own paths, if that is known.
    pub adds_prefix: Option<bool>,
    /// The name of the caller's token.
    pub token: Option<&'a str>,
}

/// A validated request. Its path is the one that the agent sees.
#[derive(Debug)]
pub struct PublicRequest {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    body: Body,
    upgrade: Option<OnUpgrade>,
    prefix: String,
    adds_prefix: Option<bool>,
    host: String,
    /// Whether the agent gets `Host: localhost`, as servers that guard against DNS rebinding require.
    is_local: bool,
}

/// A redirect that begins with the prefix, which the agent may have added or may have in its own paths. It is an extension of the
/// response, whose `Location` assumes that the agent has added it.
#[derive(Debug, Clone)]
pub struct AmbiguousRedirect {
    /// The agent's path if it has not added the prefix.
    pub whole: String,
    /// The agent's path if it has.
    pub rest: String,
    /// The `Location` if it has not.
    pub prefixed: HeaderValue,
    /// Whether the request suggests that it has not.
    pub is_likely_whole: bool,
}

/// Why a request got no response.
#[derive(Debug)]
pub struct PublicFailure {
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
            adds_prefix: forwarded.adds_prefix,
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
            adds_prefix: self.adds_prefix,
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
        let host = if self.is_local {
            text(&format!("localhost:{port}"))
        } else {
            text(&self.host)
        };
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
        self.publish(&mut response, port);
        rules::name_target(response.headers_mut(), peer);
        response.extensions_mut().insert(Relayed);
        Ok(response)
    }

    /// Adapts the headers of a response to the URL at which the caller sees the agent.
    fn publish(&self, response: &mut Response, port: u16) {
        rules::remove_from_response(response.headers_mut(), OF_THE_GATEWAY);
        self.publish_location(response, port);
        if self.prefix.is_empty() {
            return;
        }
        let headers = response.headers_mut();
        rules::remove(headers, OF_THE_ORIGIN);
        let cookies: Vec<_> = headers.get_all(header::SET_COOKIE).iter().cloned().collect();
        headers.remove(header::SET_COOKIE);
        for cookie in cookies {
            for moved in
                cookies_below(&cookie, &self.prefix, self.adds_prefix).unwrap_or_else(|| vec![cookie])
            {
                headers.append(header::SET_COOKIE, moved);
            }
        }
    }

    fn publish_location(&self, response: &mut Response, port: u16) {
        let Some(location) = response.headers().get(header::LOCATION) else {
            return;
        };
        let (local, loopback) = (format!("localhost:{port}"), format!("127.0.0.1:{port}"));
        let hosts = [self.host.as_str(), &local, &loopback];
        let Some(place) = location
            .to_str()
            .ok()
            .and_then(|to| Place::of(to, self.uri.path(), &hosts))
        else {
            return;
        };
        let prefixed = text(&format!("{}{}", self.prefix, place.path));
        let may_have_added = !self.prefix.is_empty() && self.adds_prefix != Some(false);
        let Some(rest) = place.after(&self.prefix).filter(|_| may_have_added) else {
            response.headers_mut().insert(header::LOCATION, prefixed);
            return;
        };
        response.headers_mut().insert(header::LOCATION, text(&place.path));
        if self.adds_prefix.is_none() {
            let path_of = |place: &str| {
                let path = place.split(['?', '#']).next().unwrap_or_default();
                if path.is_empty() { "/" } else { path }.to_owned()
            };
            // An agent that has such paths and adds the prefix would have written it twice.
            let has_such_paths = after_segments(self.uri.path(), &self.prefix).is_some();
            let is_twice = after_segments(rest, &self.prefix).is_some();
            let would_loop = self.method.is_safe()
                && self.uri.query().is_none()
                && self.uri.path() == path_of(rest)
                && !rest.contains('?');
            response.extensions_mut().insert(AmbiguousRedirect {
                whole: path_of(&place.path),
                rest: path_of(rest),
                prefixed,
                is_likely_whole: has_such_paths && !is_twice || would_loop,
            });
        }
    }
}

/// Moves a cookie's `Path` below `prefix`. A `__Host-` cookie stays as it is, because browsers accept it only with `Path=/`.
///
/// If the path is below the prefix already and it is unknown who put it there, the cookie is set for both meanings.
fn cookies_below(cookie: &HeaderValue, prefix: &str, adds_prefix: Option<bool>) -> Option<Vec<HeaderValue>> {
    let parts: Vec<_> = str::from_utf8(cookie.as_bytes()).ok()?.split(';').collect();
    // The last attribute of a name counts.
    let (at, path) = parts
        .iter()
        .enumerate()
        .skip(1)
        .rev()
        .find_map(|(at, attribute)| {
            let (name, value) = attribute.split_once('=')?;
            name.trim()
                .eq_ignore_ascii_case("path")
                .then(|| (at, value.trim()))
        })?;
    if parts[0].starts_with("__Host-") || !path.starts_with('/') {
        return None;
    }
    let attribute = format!(" Path={prefix}{}", if path == "/" { "" } else { path });
    let moved = [&parts[..at], &[attribute.as_str()], &parts[at + 1..]]
        .concat()
        .join(";");
    let moved = HeaderValue::from_bytes(moved.as_bytes()).ok()?;
    match (after_segments(path, prefix), adds_prefix) {
        (None, _) | (_, Some(false)) => Some(vec![moved]),
        // The prefix itself covers both meanings.
        (Some("" | "/"), None) | (_, Some(true)) => None,
        (Some(_), None) => Some(vec![cookie.clone(), moved]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The response of the agent `web` to a `GET` of `path`, with one header.
    fn published(path: &str, adds_prefix: Option<bool>, name: &str, value: &str) -> Response {
        let forwarded = Forwarded {
            client: [127, 0, 0, 1].into(),
            scheme: "http",
            host: "gw.example",
            has_prefix: true,
            adds_prefix,
            token: None,
        };
        let (head, body) = Request::get(format!("/web{path}"))
            .body(Body::empty())
            .unwrap()
            .into_parts();
        let mut response = Response::builder()
            .header(name, value)
            .body(Body::empty())
            .unwrap();
        PublicRequest::new(head, body, &forwarded)
            .unwrap()
            .publish(&mut response, 80);
        response
    }

    #[test]
    fn cookies_move_below_the_prefix() {
        for (sent, adds_prefix, expected) in [
            ("a=1; Path=/; HttpOnly", None, "a=1; Path=/web; HttpOnly"),
            ("a=path=/;path = /admin", None, "a=path=/; Path=/web/admin"),
            ("a=1; Path=/web", None, "a=1; Path=/web"),
            ("a=1; Path=/web/x", None, "a=1; Path=/web/x|a=1; Path=/web/web/x"),
            ("a=1; Path=/web/x", Some(true), "a=1; Path=/web/x"),
            ("a=1; Path=/web/x", Some(false), "a=1; Path=/web/web/x"),
            ("a=1; Path=/website", None, "a=1; Path=/web/website"),
            ("a=1; Secure", None, "a=1; Secure"),
            ("__Host-a=1; Path=/; Secure", None, "__Host-a=1; Path=/; Secure"),
        ] {
            let response = published("/", adds_prefix, "set-cookie", sent);
            let cookies = response.headers().get_all(header::SET_COOKIE).iter();
            let cookies: Vec<_> = cookies.map(|cookie| cookie.to_str().unwrap()).collect();
            assert_eq!(cookies.join("|"), expected);
        }
    }

    #[test]
    fn a_redirect_that_begins_with_the_prefix_is_not_taken_to_have_it() {
        for (path, to, adds_prefix, location, is_likely_whole) in [
            ("/", "/website", None, "/web/website", None),
            ("/web/", "login", None, "/web/web/login", None),
            ("/web/", "login", Some(true), "/web/web/login", None),
            ("/", "/web/login", Some(false), "/web/web/login", None),
            ("/", "/web/login", Some(true), "/web/login", None),
            ("/", "/login", Some(true), "/web/login", None),
            (
                "/",
                "http://gw.example/web/login?a",
                None,
                "/web/login?a",
                Some(false),
            ),
            ("/web/", "/web/login", None, "/web/login", Some(true)),
            ("/web/", "/web/web/login", None, "/web/web/login", Some(false)),
            ("/", "/web/", None, "/web/", Some(true)),
        ] {
            let response = published(path, adds_prefix, "location", to);
            let ambiguous = response.extensions().get::<AmbiguousRedirect>();
            assert_eq!(response.headers()[header::LOCATION], location, "{path} {to}");
            assert_eq!(
                ambiguous.map(|one| one.is_likely_whole),
                is_likely_whole,
                "{path} {to}"
            );
        }
    }
}
