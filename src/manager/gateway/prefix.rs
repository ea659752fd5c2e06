//! Keeps the clients of an agent below its path prefix, whether or not the agent knows of that prefix.
//!
//! Pages are never rewritten. A link that lacks the prefix is redirected when it is followed.

use std::time::Duration;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use tokio::time::timeout;

use super::{
    Call, Settings,
    access::{Caller, is_navigation},
    balancer::Pin,
    forward::{AnsweredBy, OnStop, UNCHANGED},
    recent::fingerprint,
    site::Site,
};
use crate::{
    http::{Code, Problem, proxy::AmbiguousRedirect},
    model::{Expose, ExposeProtocol, Name},
    state::State,
};

/// The time limit for finding out whether an agent has a path.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A path that no agent is expected to have.
const NO_SUCH_PATH: &str = "/no-such-path-7f3a";

/// Redirects a request that no agent takes below the prefix of the page that made it, if the caller may call that page's agent.
///
/// The result does not depend on the agent that the request itself names, and so reveals nothing about it.
pub(super) fn back_to_page(
    state: &State,
    site: &Site,
    caller: &Caller,
    request: &Request,
) -> Option<Response> {
    let (name, _) = page_of(site, request)?;
    let spec = &state.exposed_agent(name).filter(|_| site.has_prefix)?.spec;
    let expose = spec.expose.as_ref()?;
    if expose.protocol != ExposeProtocol::Http
        || expose.adds_prefix == Some(true)
        || !caller.may_call(state, spec)
    {
        return None;
    }
    below(name, request.uri())
}

/// Redirects a request that another agent would take below the prefix of the page that made it. A form that posts to `/api/login`
/// must not give its password to an agent named `api`. A link may lead to another agent.
///
/// The page's agent may be private, and browsers send its password only below its prefix. So it need not be known to exist.
pub(super) fn to_agent_of_page(
    state: &State,
    site: &Site,
    caller: &Caller,
    request: &Request,
) -> Option<Response> {
    let (name, _) =
        page_of(site, request).filter(|(name, _)| site.has_prefix && site.agent.as_deref() != Some(name))?;
    let is_link = request.method() == Method::GET && is_navigation(request);
    let knows_prefix = state.exposed_agent(name).is_some_and(|agent| {
        let is_exact =
            |expose: &Expose| expose.protocol != ExposeProtocol::Http || expose.adds_prefix == Some(true);
        agent.spec.expose.as_deref().is_some_and(is_exact) && caller.may_call(state, &agent.spec)
    });
    below(name, request.uri()).filter(|_| !is_link && !knows_prefix)
}

/// Redirects a browser from `/NAME/` to the agent's own host, if there is a domain. Pages below prefixes share one origin, so each
/// could read the others. It does not depend on whether the agent exists.
pub(super) fn to_own_host(settings: &Settings, site: &Site, request: &Request) -> Option<Response> {
    let domain = settings
        .address
        .domain
        .as_deref()
        .filter(|_| site.has_prefix && is_navigation(request))?;
    let name: Name = site.agent.as_deref()?.parse().ok()?;
    // No certificate would cover such a host.
    if name.contains(if settings.uses_acme { '_' } else { '.' }) && site.scheme == "https" {
        return None;
    }
    let host = format!("{name}.{domain}");
    if host == site.host() {
        return None;
    }
    let port = site.authority.get(site.host().len()..)?;
    let rest = request.uri().path_and_query()?.as_str().get(1 + name.len()..)?;
    let slash = if rest.starts_with('/') { "" } else { "/" };
    redirect(format!("{}://{host}{port}{slash}{rest}", site.scheme))
}

/// Refuses a service worker at `/NAME`, whose scope would be the whole origin.
pub(super) fn check_service_worker(site: &Site, request: &Request) -> Result<(), Problem> {
    let is_at_root = site.has_prefix && request.uri().path().matches('/').count() < 2;
    if is_at_root && request.headers().contains_key("service-worker") {
        return Err(Problem::new(
            Code::Forbidden,
            "a service worker must be below its agent's prefix",
        ));
    }
    Ok(())
}

/// The agent's name and the rest of the URL of the page that made a request, if that is a page of this host.
fn page_of<'a>(site: &Site, request: &'a Request) -> Option<(&'a str, &'a str)> {
    let page = request.headers().get(header::REFERER)?.to_str().ok()?;
    page.strip_prefix(&site.origin())?
        .strip_prefix('/')?
        .split_once('/')
        .filter(|(name, _)| name.parse::<Name>().is_ok())
}

/// A redirect to the same path and query below an agent's prefix.
fn below(name: &str, uri: &Uri) -> Option<Response> {
    redirect(format!("/{name}{}", uri.path_and_query()?))
}

fn redirect(to: String) -> Option<Response> {
    let to = HeaderValue::from_bytes(to.as_bytes()).ok()?;
    let headers = [
        (header::LOCATION, to),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    Some((StatusCode::TEMPORARY_REDIRECT, headers).into_response())
}

/// A request from one of the agent's pages, whose first segment may have been meant as part of the agent's own path.
#[derive(Debug)]
pub(super) struct OwnLink {
    uri: Uri,
    /// Whether the agent's path of that page begins with the agent's name.
    is_from_such_path: bool,
}

impl Call {
    pub(super) fn own_link(&self, request: &Request) -> Option<OwnLink> {
        let (name, page) = page_of(&self.site, request)?;
        let begins_with_name = |path: &str| path.split(['/', '?']).next() == Some(name);
        let (_, path) = request.uri().path().strip_prefix('/')?.split_once('/')?;
        // A path with the name twice may be the result of this redirect.
        let may_lack_prefix = self.site.has_prefix
            && self.site.agent.as_deref() == Some(name)
            && self.expose.adds_prefix != Some(true)
            && !begins_with_name(path);
        may_lack_prefix.then(|| OwnLink {
            uri: request.uri().clone(),
            is_from_such_path: begins_with_name(page),
        })
    }

    /// Redirects a link that got 404, if the agent has its whole path.
    pub(super) async fn retry_link(&self, link: OwnLink, by: AnsweredBy) -> Option<Response> {
        let name = self.agent.spec.name.as_str();
        // An agent that answers unknown paths with its start page seems to have them all.
        let exists = self.has_path(link.uri.path(), by).await?
            && (link.is_from_such_path || !self.has_path(&format!("/{name}{NO_SUCH_PATH}"), by).await?);
        below(name, &link.uri).filter(|_| exists)
    }

    /// Adds the prefix to a redirect that begins like it, if that beginning is part of the agent's own path.
    pub(super) async fn settle_redirect(
        &self,
        response: &mut Response,
        redirect: AmbiguousRedirect,
        by: AnsweredBy,
    ) {
        let has_whole = self.has_path(&redirect.whole, by).await;
        if has_whole == Some(false) && !redirect.is_likely_whole {
            return;
        }
        let is_whole = match (has_whole, self.has_path(&redirect.rest, by).await) {
            (Some(has_whole), Some(has_rest)) if has_whole != has_rest => has_whole,
            _ => redirect.is_likely_whole,
        };
        tracing::debug!(is_whole, "a redirect begins with the agent's prefix");
        if is_whole {
            response.headers_mut().insert(header::LOCATION, redirect.prefixed);
        }
    }

    /// Whether a process has a path. Most frameworks answer `OPTIONS` without running the path's handler, which could use up a
    /// one-time link. Some answer it with 404 or the same status for every path, and only those get a `HEAD` request.
    async fn has_path(&self, path: &str, by: AnsweredBy) -> Option<bool> {
        let (known, key) = (&self.gateway.paths, fingerprint(self.agent.id, by.1, path));
        if let Some(exists) = known.get(key) {
            return Some(exists);
        }
        if self.probe(Method::OPTIONS, path, by).await? != StatusCode::NOT_FOUND
            && self.probe(Method::OPTIONS, NO_SUCH_PATH, by).await? == StatusCode::NOT_FOUND
        {
            known.put(key, true);
            return Some(true);
        }
        for method in [Method::HEAD, Method::GET] {
            match self.probe(method, path, by).await? {
                StatusCode::NOT_IMPLEMENTED => {}
                status if status.is_server_error() => break,
                status => {
                    known.put(key, status != StatusCode::NOT_FOUND);
                    return Some(status != StatusCode::NOT_FOUND);
                }
            }
        }
        None
    }

    /// The status of a request without any of the caller's headers.
    async fn probe(
        &self,
        method: Method,
        path: &str,
        AnsweredBy(ordinal, epoch): AnsweredBy,
    ) -> Option<StatusCode> {
        let target = format!("/{}{path}", self.agent.spec.name);
        let request = Request::builder().method(method).uri(target).body(Body::empty());
        let mut request = self.validate(request.ok()?).ok()?;
        if matches!(
            self.expose.protocol,
            ExposeProtocol::Mcp | ExposeProtocol::McpStdio | ExposeProtocol::A2a
        ) {
            request.make_local();
        }
        let asked = self.exchange(request, Pin::Finishing(ordinal, epoch), OnStop::Finish, UNCHANGED);
        Some(timeout(PROBE_TIMEOUT, asked).await.ok()?.ok()?.status())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_raw_utf8() {
        let response = below("shop", &"/käse?ü".parse().unwrap()).unwrap();
        assert_eq!(
            response.headers()[header::LOCATION].as_bytes(),
            "/shop/käse?ü".as_bytes()
        );
    }
}
