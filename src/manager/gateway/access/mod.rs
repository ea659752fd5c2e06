//! Decides who may call an agent: tokens, JWTs, browsers' sessions, the policy for public agents, and the origins of browser pages.

mod caller;
mod credential;
mod oauth;
mod session;
mod sign_in;

use std::sync::Arc;

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};

use self::{caller::has_sign_in_page, credential::Verified};
pub(super) use self::{
    caller::{Caller, CallerId, CredentialId},
    credential::{Credential, take_credential},
    oauth::metadata,
    session::{Cookies, protect_cookies},
    sign_in::CALLBACK_PATH,
};
use super::{Call, site::Site};
use crate::{
    http::{Code, Problem},
    model::{Agent, ExposeProtocol},
    oidc::JwtError,
    state::State,
};

/// Why a request is refused. It depends only on the caller, and so reveals nothing about an agent.
#[derive(Debug)]
pub(super) enum Refusal {
    Anonymous,
    Jwt(JwtError),
    NotFound,
}

impl Refusal {
    pub fn problem(self, state: &State, site: &Site, request: &Request) -> Problem {
        let metadata = oauth::metadata_url(state, site, request.uri().path());
        let (detail, error) = match self {
            Self::NotFound => {
                let detail = "this token may call no exposed agent of this name: request `/` to list those that it may call";
                return Problem::new(Code::NotFound, detail);
            }
            Self::Jwt(JwtError::Denied(why)) => return Problem::new(Code::Forbidden, why),
            Self::Jwt(error) => (error.to_string(), Some("error=\"invalid_token\"".to_owned())),
            Self::Anonymous => {
                let mut detail = "the request has no valid token: send `Authorization: Bearer TOKEN`, or the token as a Basic \
                    password, with a token from `quorate token create NAME --agent AGENT`"
                    .to_owned();
                if metadata.is_some() {
                    detail.push_str(", or send a JWT with the issuer and the audience of a rule for callers");
                }
                (detail, None)
            }
        };
        let mut problem = Problem::new(Code::Unauthenticated, detail);
        if metadata.is_some() {
            // An OAuth client in a page of another site must be able to read the challenge.
            let any = HeaderValue::from_static("*");
            problem = problem
                .header(header::ACCESS_CONTROL_ALLOW_ORIGIN, any.clone())
                .header(header::ACCESS_CONTROL_EXPOSE_HEADERS, any);
        }
        let metadata = metadata.map(|url| format!("resource_metadata=\"{url}\""));
        let parameters: Vec<String> = error.into_iter().chain(metadata).collect();
        let bearer = HeaderValue::from_str(format!("Bearer {}", parameters.join(", ")).trim_end());
        let bearer = bearer.unwrap_or(HeaderValue::from_static("Bearer"));
        challenge(problem, bearer, request.headers())
    }
}

/// Adds the challenges of a 401, in the order that suits the client.
fn challenge(problem: Problem, bearer: HeaderValue, request: &HeaderMap) -> Problem {
    let name = header::WWW_AUTHENTICATE;
    let basic = HeaderValue::from_static("Basic realm=\"Quorate: enter a token as the password\"");
    let is_scripted = request.get("sec-fetch-dest").is_some_and(|kind| kind == "empty");
    if wants_page(request) {
        problem.header(name.clone(), basic).append_header(name, bearer)
    } else if is_scripted {
        // A browser would open its password dialog, and keep the 401 from the page's script.
        problem.header(name, bearer)
    } else {
        problem.header(name.clone(), bearer).append_header(name, basic)
    }
}

/// Whether a request asks for HTML, as a browser does when it opens a page.
pub(super) fn wants_page(request: &HeaderMap) -> bool {
    let accepted = request.get(header::ACCEPT).and_then(|types| types.to_str().ok());
    accepted.is_some_and(|types| types.contains("text/html"))
}

/// Whether a browser will show the response as a page or a frame. Without TLS, browsers omit `Sec-Fetch-*` except for `localhost`.
pub(super) fn is_navigation(request: &Request) -> bool {
    let headers = request.headers();
    match headers.get("sec-fetch-dest").and_then(|kind| kind.to_str().ok()) {
        Some(kind) => matches!(kind, "document" | "iframe" | "frame" | "embed" | "object"),
        // Java's default client accepts HTML too.
        None => wants_page(headers) && headers.contains_key("upgrade-insecure-requests"),
    }
}

/// Whether a request only reads the root of its agent.
fn reads_root(site: &Site, request: &Request) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD)
        && site.is_root(request.uri().path())
        && !request.headers().contains_key(header::UPGRADE)
}

/// Returns the caller and the agent that it may call. A request for the gateway itself has no agent, and needs a credential.
///
/// An invalid JWT is refused even for a public agent, so that its user signs in again and does not continue anonymously.
pub(super) fn authorize(
    state: &State,
    site: &Site,
    request: &Request,
    verified: Verified,
) -> Result<(Caller, Option<Arc<Agent>>), Refusal> {
    let caller = verified.map_err(Refusal::Jwt)?;
    let Some(name) = &site.agent else {
        return caller.map(|caller| (caller, None)).ok_or(Refusal::Anonymous);
    };
    let agent = state.exposed_agent(name);
    let (caller, refusal) = match caller {
        Some(caller) => (caller, Refusal::NotFound),
        None if reads_root(site, request)
            && agent.is_some_and(|agent| has_sign_in_page(state, &agent.spec)) =>
        {
            (Caller::PageVisitor, Refusal::Anonymous)
        }
        None => (Caller::Anonymous, Refusal::Anonymous),
    };
    let agent = agent.filter(|agent| caller.may_call(state, &agent.spec));
    Ok((caller, Some(agent.ok_or(refusal)?.clone())))
}

/// Answers a CORS preflight, unless it is for a public web application that handles CORS itself.
///
/// A preflight has no token, so the answer is the same for every name. It allows no credentials, and [`check_origin`] validates
/// the request that follows.
pub(super) fn preflight(state: &State, site: &Site, request: &Request) -> Option<Response> {
    let headers = request.headers();
    let method = headers.get(header::ACCESS_CONTROL_REQUEST_METHOD);
    let method = method.filter(|_| request.method() == Method::OPTIONS)?;
    let origin = headers.get(header::ORIGIN)?;
    let handles_it = |agent: &Arc<Agent>| {
        let is_unmanaged = agent
            .spec
            .expose
            .as_ref()
            .is_some_and(|expose| expose.protocol == ExposeProtocol::Http && expose.origins.is_empty());
        is_unmanaged && state.is_public(&agent.spec)
    };
    if site
        .agent
        .as_ref()
        .and_then(|name| state.exposed_agent(name))
        .is_some_and(handles_it)
    {
        return None;
    }
    let mut allowed = HeaderMap::new();
    allowed.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    allowed.insert(header::ACCESS_CONTROL_ALLOW_METHODS, method.clone());
    allowed.insert(header::ACCESS_CONTROL_MAX_AGE, 600.into());
    let requested = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS);
    allowed.extend(requested.map(|names| (header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone())));
    Some((StatusCode::NO_CONTENT, allowed).into_response())
}

/// Validates `Origin`, and returns it if the response is to be shared with that origin.
pub(super) fn check_origin(call: &Call, headers: &HeaderMap) -> Result<Option<HeaderValue>, Problem> {
    let refused = || {
        let detail =
            "pages of this origin may not call the agent: add the origin to `expose.origins` in its spec";
        Problem::new(Code::Forbidden, detail)
    };
    let Some(given) = headers.get(header::ORIGIN) else {
        let is_forged = call.caller.is_ambient() && is_embedded_elsewhere(call, headers);
        return if is_forged { Err(refused()) } else { Ok(None) };
    };
    let (origin, expose) = (given.to_str().unwrap_or_default(), &call.expose);
    // A page with `Referrer-Policy: no-referrer` sends its own forms with `Origin: null`.
    let is_own_form = origin == "null"
        && headers
            .get("sec-fetch-site")
            .is_some_and(|site| site == "same-origin");
    if is_own_form || origin.eq_ignore_ascii_case(&call.site.origin()) {
        return Ok(None);
    } else if expose
        .origins
        .iter()
        .any(|one| one.eq_ignore_ascii_case(origin) || one == "*" && !call.caller.is_ambient())
    {
        return Ok(Some(given.clone()));
    }
    // A web application may take forms from other sites, as it would behind any proxy.
    if expose.protocol == ExposeProtocol::Http && expose.origins.is_empty() && !call.caller.is_ambient() {
        return Ok(None);
    }
    Err(refused())
}

/// Whether a page of another origin loads this as an image, a script or a frame, without being listed in `expose.origins`. Such a
/// request has no `Origin`. A sibling's host is the same site, so `SameSite` does not keep the cookie from it. Links stay allowed.
fn is_embedded_elsewhere(call: &Call, headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let is_listed = |page: &str| {
        let own = call.site.origin();
        let mut origins = call.expose.origins.iter().chain([&own]);
        origins.any(|origin| {
            page.strip_prefix(origin.as_str())
                .is_some_and(|path| path.starts_with('/'))
        })
    };
    let is_embedded = match text("sec-fetch-site") {
        Some(site) => {
            matches!(site, "same-site" | "cross-site") && text("sec-fetch-dest") != Some("document")
        }
        // Without TLS, only `Referer` can tell.
        None => !wants_page(headers) && text("referer").is_some(),
    };
    is_embedded && !text("referer").is_some_and(is_listed)
}

/// Lets pages of `origin` read a response.
pub(super) fn share(response: &mut Response, origin: Option<HeaderValue>) {
    let Some(origin) = origin else { return };
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("*"),
    );
    headers.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
    headers.append(header::VARY, HeaderValue::from_static("origin"));
}
