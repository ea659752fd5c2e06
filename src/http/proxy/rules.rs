//! The proxy's rules for rewriting a request and its response. This module does no I/O.
//!
//! Neither side is trusted. A caller cannot forge its identity or address, or escape its target's path. A target cannot act as the
//! server that relays its response: its pages run no scripts, it sets no cookies, and it cannot redirect a client with its token
//! elsewhere.

use std::{fmt::Display, ops::RangeInclusive, str::FromStr};

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version, header, request::Parts},
};
use hyper::{body::Body as _, upgrade::OnUpgrade};

use crate::{
    Code, Problem,
    model::{ProxyPeer, text::is_plain},
    request::semantics::sandbox,
};

pub(super) const CALLER: &str = "quorate-caller";
const UNSAVED: &str = "quorate-unsaved";
pub(super) const HOPS: &str = "quorate-hops";
pub(super) const PREFIX: &str = "x-forwarded-prefix";

/// Headers of a request that hyper takes.
pub(crate) const HEADERS: usize = 100;

/// How often one call may lead to another.
const MAX_HOPS: u32 = 8;

/// Headers of one connection (RFC 9110, section 7.6.1), and those that frame a body. An end with `-` stands for all that begin so.
const HOP_BY_HOP: &[&str] = &[
    "connection",
    "content-length",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Headers that servers take for the word of their proxy.
const CLAIMS: &[&str] = &[
    "quorate-",
    "forwarded",
    "x-forwarded",
    "x-forwarded-",
    "x-real-ip",
    "x-client-ip",
    "true-client-ip",
    "x-original-url",
    "x-rewrite-url",
    "proxy",
];

/// Headers of an answer that would speak for the whole origin, or for the server.
const OF_THE_ORIGIN: &[&str] = &[
    "quorate-",
    "access-control-",
    "alt-svc",
    "clear-site-data",
    "nel",
    "refresh",
    "report-to",
    "reporting-endpoints",
    "service-worker-allowed",
    "set-cookie",
    "strict-transport-security",
];

fn invalid(why: impl Into<String>) -> Problem {
    Problem::new(Code::InvalidRequest, why)
}

/// A header's value of a name, an address or a path. None of them has control characters, but a path may have raw UTF-8.
pub(crate) fn text(text: &str) -> HeaderValue {
    HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static(""))
}

/// The words of a header that is a list, in lower case.
pub(crate) fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = String> {
    let values = headers.get_all(name).into_iter();
    let words = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    words.map(|word| String::from_utf8_lossy(word).trim().to_ascii_lowercase())
}

/// Removes the headers of a list. CGI and its heirs read `_` as `-`, so that is the same header.
pub(super) fn remove(headers: &mut HeaderMap, list: &[&str]) {
    let is_listed = |name: &&HeaderName| {
        let name = name.as_str().as_bytes();
        let is_same =
            |(given, listed): (&u8, u8)| *given == listed || listed == b'-' && matches!(given, b'_' | b'.');
        list.iter().any(|one| {
            (name.len() == one.len() || name.len() > one.len() && one.ends_with('-'))
                && name.iter().zip(one.bytes()).all(is_same)
        })
    };
    for name in headers.keys().filter(is_listed).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// As [`remove`], but keeps the mark that a runner has put on a response that did not wait for a save.
pub(super) fn remove_from_response(headers: &mut HeaderMap, list: &[&str]) {
    let unsaved = headers.remove(UNSAVED);
    remove(headers, list);
    if let Some(value) = unsaved {
        headers.insert(UNSAVED, value);
    }
}

/// Removes what was meant for one connection. Gives whether the body can be read without it.
fn remove_hop_by_hop(headers: &mut HeaderMap) -> bool {
    let codings: Vec<_> = tokens(headers, header::TRANSFER_ENCODING).collect();
    for named in tokens(headers, header::CONNECTION).collect::<Vec<_>>() {
        headers.remove(named);
    }
    remove(headers, HOP_BY_HOP);
    codings.is_empty() || codings == ["chunked"]
}

/// The number in a header of ours.
pub(crate) fn number<T>(
    headers: &HeaderMap,
    name: &str,
    range: RangeInclusive<T>,
) -> Result<Option<T>, Problem>
where
    T: FromStr + PartialOrd + Display,
{
    let mut given = headers.get_all(name).iter();
    let Some(first) = given.next() else {
        return Ok(None);
    };
    let read = first.to_str().ok().and_then(|text| text.parse().ok());
    let read = read.filter(|read| range.contains(read) && given.next().is_none());
    let (least, most) = (range.start(), range.end());
    read.map(Some)
        .ok_or_else(|| invalid(format!("`{name}` must be a single number from {least} to {most}")))
}

/// The count of hops that the target is told.
pub(super) fn next_hop(headers: &HeaderMap) -> Result<u32, Problem> {
    match number(headers, "Quorate-Hops", 0..=u32::MAX)?.unwrap_or(0) {
        hops @ ..MAX_HOPS => Ok(hops + 1),
        _ => Err(Problem::new(
            Code::LoopDetected,
            format!(
                "this request has passed through the proxy {MAX_HOPS} times: check whether agents call each other in a loop"
            ),
        )),
    }
}

/// Whether any server or client could read a path as one that goes up, also after decoding it more than once.
fn climbs(path: &str) -> bool {
    // Such a segment has a dot or an escape.
    if !path.contains(['.', '%']) {
        return false;
    }
    let mut plain = path.to_ascii_lowercase();
    for _ in 0..3 {
        plain = plain.replace("%25", "%");
    }
    let plain = plain.replace("%2e", ".").replace("%2f", "/").replace("%5c", "/");
    let mut segments = plain.split(['/', '\\']);
    plain.contains("%00") || segments.any(|segment| matches!(segment.split(';').next(), Some("." | "..")))
}

/// The first `segments` of a path, and the rest with the query, as the target is asked for it.
pub(super) fn divide(uri: &Uri, segments: usize) -> Result<(String, Uri), Problem> {
    let path = uri.path();
    let at = path
        .match_indices('/')
        .nth(segments)
        .map_or(path.len(), |(at, _)| at);
    let (prefix, rest) = path.split_at(at);
    if climbs(rest) {
        return Err(invalid(
            "the path contains `.`, `..` or `%00`: send the normalized path that the target should receive",
        ));
    }
    let rest = if rest.is_empty() { "/" } else { rest };
    let rest = uri
        .query()
        .map_or_else(|| rest.to_owned(), |query| format!("{rest}?{query}"));
    let rest = Uri::builder().path_and_query(rest).build();
    Ok((
        prefix.to_owned(),
        rest.map_err(|_| invalid("the path is not valid"))?,
    ))
}

/// Makes a request the only one of a connection of HTTP/1.1, with the one length that its body really has. Gives the caller's
/// connection where it asks for an upgrade.
pub(super) fn reframe(head: &mut Parts, body: &Body) -> Result<Option<OnUpgrade>, Problem> {
    if head.method == Method::CONNECT {
        let why = "the proxy does not support CONNECT: use `quorate agent port-forward`";
        return Err(Problem::new(Code::MethodNotAllowed, why));
    }
    let (headers, length) = (&mut head.headers, body.size_hint().exact());
    // After an upgrade to another HTTP the caller could send requests that nobody has looked at.
    let is_http = |protocol: String| {
        ["h2", "http", "spdy", "tls"]
            .iter()
            .any(|one| protocol.starts_with(one))
    };
    let may_upgrade = length == Some(0)
        && tokens(headers, header::CONNECTION).any(|word| word == "upgrade")
        && !tokens(headers, header::UPGRADE).any(is_http);
    let protocols = headers.get(header::UPGRADE).filter(|_| may_upgrade).cloned();
    let (upgrade, protocols) = head.extensions.remove::<OnUpgrade>().zip(protocols).unzip();
    let tells_length = headers.contains_key(header::CONTENT_LENGTH) || !head.method.is_safe();
    if !remove_hop_by_hop(headers) {
        return Err(invalid("`Transfer-Encoding` can only be `chunked`"));
    }
    match length {
        Some(0) if !tells_length => None,
        Some(length) => headers.insert(header::CONTENT_LENGTH, length.into()),
        None => headers.insert(header::TRANSFER_ENCODING, text("chunked")),
    };
    let connection = if upgrade.is_some() { "upgrade" } else { "close" };
    headers.insert(header::CONNECTION, HeaderValue::from_static(connection));
    headers.extend(protocols.map(|protocols| (header::UPGRADE, protocols)));
    // HTTP/2 may send each cookie by itself (RFC 9113, section 8.2.3).
    let cookies: Vec<_> = headers
        .get_all(header::COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
    head.version = Version::HTTP_11;
    head.extensions.clear();
    Ok(upgrade)
}

/// Puts what the proxy knows in the place of all that the caller claims.
pub(super) fn replace_claims<const N: usize>(
    headers: &mut HeaderMap,
    ours: [(&'static str, Option<HeaderValue>); N],
) {
    remove(headers, CLAIMS);
    headers.reserve(N);
    for (name, value) in ours {
        if let Some(value) = value {
            headers.insert(name, value);
        }
    }
}

/// Adds this proxy to `Via` (RFC 9110, section 7.6.3), in one line, because many servers read only one.
pub(super) fn add_via(headers: &mut HeaderMap, received: Version) {
    let ours = HeaderValue::from_static(match received {
        Version::HTTP_10 => "1.0 quorate",
        Version::HTTP_2 => "2 quorate",
        _ => "1.1 quorate",
    });
    if !headers.append(header::VIA, ours) {
        return;
    }
    let all = Vec::from_iter(headers.get_all(header::VIA).iter().map(HeaderValue::as_bytes));
    if let Ok(all) = HeaderValue::from_bytes(&all.join(&b", "[..])) {
        headers.insert(header::VIA, all);
    }
}

/// The headers of an answer whose body has this length, for another connection; none if the body can't be read.
pub(super) fn answer_headers(
    mut headers: HeaderMap,
    length: Option<u64>,
    is_head: bool,
) -> Option<HeaderMap> {
    let told = headers.get(header::CONTENT_LENGTH);
    let told = told.and_then(|told| told.to_str().ok()?.parse().ok());
    remove_hop_by_hop(&mut headers).then_some(())?;
    // The server says by itself that a body is empty, where the status allows it.
    let length = if is_head {
        told
    } else {
        length.filter(|length| *length > 0)
    };
    headers.extend(length.map(|length| (header::CONTENT_LENGTH, HeaderValue::from(length))));
    Some(headers)
}

/// Keeps an answer to `path` from acting beyond `prefix`. A URL with one of `hosts` means the target.
pub(super) fn confine(headers: &mut HeaderMap, prefix: &str, path: &str, hosts: &[&str]) {
    remove_from_response(headers, OF_THE_ORIGIN);
    sandbox(headers);
    // A client follows a redirection within the origin with its token, and with the same method and body.
    if let Some(location) = headers.remove(header::LOCATION) {
        match std::str::from_utf8(location.as_bytes())
            .ok()
            .and_then(|to| within(to, prefix, path, hosts))
        {
            Some(below) => headers.insert(header::LOCATION, text(&below)),
            None => headers.insert("quorate-location", location),
        };
    }
    let links: Vec<_> = headers.get_all(header::LINK).iter().cloned().collect();
    headers.remove(header::LINK);
    for link in links {
        let rewritten = link.to_str().ok();
        match rewritten.and_then(|link| rewrite_links(link, |to| within(to, prefix, path, hosts))) {
            Some(below) => headers.append(header::LINK, text(&below)),
            None => headers.append("quorate-link", link),
        };
    }
}

/// Rewrites each `<URI>` in a `Link` header (RFC 8288). `None` if one of them cannot be rewritten.
fn rewrite_links(mut rest: &str, rewrite: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut rewritten = String::new();
    while let Some((before, after)) = rest.split_once('<') {
        // A `<` in a quoted parameter must not hide the start of the next link.
        let (to, after) = after.split_once('>').filter(|(to, _)| !to.contains(['<', '"']))?;
        rewritten += &format!("{before}<{}>", rewrite(to)?);
        rest = after;
    }
    Some(rewritten + rest)
}

/// The rest of an absolute URL of the target. A server that trusts `X-Forwarded-Proto` writes `https`, and may leave out port 80.
fn own_path(url: &str, hosts: &[&str]) -> Option<String> {
    let rest = url
        .strip_prefix("http://")
        .or_else(|| url.strip_prefix("https://"))?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let is_own =
        |host: &&str| authority.eq_ignore_ascii_case(host) || Some(authority) == host.strip_suffix(":80");
    hosts
        .iter()
        .any(is_own)
        .then(|| format!("/{}", path.strip_prefix('/').unwrap_or(path)))
}

/// Resolves a reference against the path of the request. `None` if it has a scheme, or leads above the root.
fn resolve(to: &str, path: &str) -> Option<String> {
    let (mut place, query) = to.split_at(to.find(['?', '#']).unwrap_or(to.len()));
    if place.is_empty() {
        return Some(format!("{path}{query}"));
    } else if place.starts_with('/') {
        return Some(to.to_owned());
    } else if place.split('/').next()?.contains(':') {
        return None;
    }
    let mut directory = path.rsplit_once('/')?.0;
    while let (first @ ("." | ".."), rest) = place.split_once('/').unwrap_or((place, "")) {
        if first == ".." {
            directory = directory.rsplit_once('/')?.0;
        }
        place = rest;
    }
    Some(format!("{directory}/{place}{query}"))
}

/// A reference to the target, as a path from its root with any query and fragment.
pub(super) struct Place {
    pub path: String,
    is_relative: bool,
}

impl Place {
    /// Resolves a reference in the response to `path`. `None` if it leads elsewhere.
    pub fn of(to: &str, path: &str, hosts: &[&str]) -> Option<Self> {
        let own = own_path(to, hosts);
        let is_relative = own.is_none() && !to.starts_with('/');
        let to = own.or_else(|| resolve(to, path))?;
        if to.starts_with("//") || climbs(to.split(['?', '#']).next()?) || !is_plain(&to) {
            return None;
        }
        // A client would trim a space at the end, which makes `..` of a harmless segment.
        let path = to.replace(' ', "%20");
        Some(Self { path, is_relative })
    }

    /// What follows `prefix`, if the target may have added that because of `X-Forwarded-Prefix`.
    pub fn after(&self, prefix: &str) -> Option<&str> {
        after_segments(&self.path, prefix).filter(|_| !self.is_relative)
    }
}

/// What follows `prefix` in a path that begins with these whole segments.
pub(super) fn after_segments<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    path.strip_prefix(prefix)
        .filter(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']))
}

/// A place of the target, as the caller reaches it. The prefix is a route of Quorate's own, which no path of a target begins with.
fn within(to: &str, prefix: &str, path: &str, hosts: &[&str]) -> Option<String> {
    let place = Place::of(to, path, hosts)?;
    Some(format!("{prefix}{}", place.after(prefix).unwrap_or(&place.path)))
}

/// Says who has answered. No answer of the proxy's own has these headers.
pub(super) fn name_target(headers: &mut HeaderMap, peer: &ProxyPeer) {
    const TARGET: HeaderName = HeaderName::from_static("quorate-target");
    const EPOCH: HeaderName = HeaderName::from_static("quorate-target-epoch");
    let Some((ordinal, epoch)) = peer.replica else {
        headers.insert(TARGET, text(peer.name.as_str()));
        return;
    };
    headers.insert(EPOCH, epoch.into());
    headers.insert(TARGET, text(&format!("{}/{ordinal}", peer.name)));
}
