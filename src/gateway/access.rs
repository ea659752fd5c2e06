//! Decides who may call an agent: tokens, the policy for public agents, and the origins of browser pages.

use std::{sync::Arc, time::SystemTime};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use data_encoding::BASE64;

use super::{Call, site::Site};
use crate::{
    http::{Code, Problem},
    model::{
        Agent, AgentSpec, ExposeProtocol, Timestamp, Token, TokenId,
        hub::{Address, AddressPattern},
    },
    security::{Action, ApiToken, BrowserToken},
    state::State,
};

/// The unverified token of a request.
pub(super) struct Credential {
    token: ApiToken,
    is_basic: bool,
}

/// Who calls. The default is an anonymous caller.
#[derive(Debug, Clone, Default)]
pub(super) struct Caller {
    pub token: Option<Arc<Token>>,
    /// Whether the token came as a password, which a browser also attaches to requests from other sites.
    is_basic: bool,
}

/// Reads the token in `Authorization`, and removes the header if it has one, so that no agent can learn it. Other credentials are
/// the agent's own.
pub(super) fn take_credential(request: &mut Request) -> Option<Credential> {
    let given = String::from_utf8_lossy(request.headers().get(header::AUTHORIZATION)?.as_bytes());
    let (scheme, value) = given.split_once(' ').unwrap_or(("", &given));
    let is_basic = scheme.eq_ignore_ascii_case("basic");
    let decoded = is_basic
        .then(|| BASE64.decode(value.trim().as_bytes()).ok())
        .flatten();
    let text = decoded
        .as_deref()
        .map_or(value.into(), String::from_utf8_lossy)
        .into_owned();
    let mut words = text.split([':', ' ']);
    let token = words.clone().find_map(|word| word.parse().ok());
    if words.any(|word| word.starts_with("qat_") || BrowserToken::has_prefix(word)) {
        request.headers_mut().remove(header::AUTHORIZATION);
    }
    token.map(|token| Credential { token, is_basic })
}

fn is_current(token: &Token, state: &State) -> bool {
    let now = || Timestamp::from(SystemTime::now()).max(state.now());
    token.expires_at.is_none_or(|end| end > now())
}

impl Credential {
    /// Returns the caller, if the token is valid.
    pub fn verify(&self, state: &State) -> Option<Caller> {
        let known = state.token(TokenId(self.token.id()))?;
        (self.token.verify(&known.hash) && is_current(known, state)).then(|| Caller {
            token: Some(known.clone()),
            is_basic: self.is_basic,
        })
    }
}

impl Caller {
    pub fn id(&self) -> Option<TokenId> {
        self.token.as_ref().map(|token| token.id)
    }

    /// Whether it may call the agent now.
    pub fn may_call(&self, state: &State, spec: &AgentSpec) -> bool {
        spec.expose.is_some() && (state.is_public(spec) || self.has_token_for(state, spec))
    }

    /// Whether it could also call the agent if that were not public.
    pub fn has_token_for(&self, state: &State, spec: &AgentSpec) -> bool {
        // Only these protocols check the key.
        let has_keys = spec.keyed
            && matches!(
                spec.exposed_as(),
                Some(ExposeProtocol::Keys | ExposeProtocol::Webhook)
            );
        self.has_token(state, spec, |keys| {
            has_keys && matches!(keys, AddressPattern::Keys(agents, _) if agents.matches(&spec.name))
        })
    }

    /// Whether it may reach this address of an agent that it may call.
    pub fn may_reach(&self, state: &State, spec: &AgentSpec, to: &Address) -> bool {
        state.is_public(spec) || self.has_token(state, spec, |keys| keys.matches(to))
    }

    /// Whether its token allows the whole agent, or has a pattern of keys that `suffices`.
    fn has_token(&self, state: &State, spec: &AgentSpec, suffices: impl Fn(&AddressPattern) -> bool) -> bool {
        let token = self.id().and_then(|id| state.token(id));
        let is_named = |token: &Arc<Token>| match &token.scope {
            Some(scope) => {
                scope.agents.iter().any(|pattern| pattern.matches(&spec.name))
                    || scope.keys.iter().any(&suffices)
            }
            None => token.role.allows(Action::Write),
        };
        token.is_some_and(|token| is_named(token) && is_current(token, state))
    }
}

/// Why a request is refused. It depends only on the caller, and so reveals nothing about an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    Anonymous,
    NotFound,
}

impl Refusal {
    pub fn problem(self, request: &HeaderMap) -> Problem {
        if self == Self::NotFound {
            let detail = "this token may call no exposed agent of this name: request `/` to list those that it may call";
            return Problem::new(Code::NotFound, detail);
        }
        let detail = "the request has no valid token: send `Authorization: Bearer TOKEN`, or the token as a Basic password, with a \
            token from `quorate token create NAME --agent AGENT`";
        let (problem, name) = (
            Problem::new(Code::Unauthenticated, detail),
            header::WWW_AUTHENTICATE,
        );
        let bearer = HeaderValue::from_static("Bearer");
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
}

/// Whether a request asks for HTML, as a browser does when it opens a page.
pub(super) fn wants_page(request: &HeaderMap) -> bool {
    let accepted = request.get(header::ACCEPT).and_then(|types| types.to_str().ok());
    accepted.is_some_and(|types| types.contains("text/html"))
}

/// Returns the caller and the agent that it may call. A request for the gateway itself has no agent, and needs a token.
pub(super) fn authorize(
    state: &State,
    site: &Site,
    caller: Option<Caller>,
) -> Result<(Caller, Option<Arc<Agent>>), Refusal> {
    let Some(name) = &site.agent else {
        return caller.map(|caller| (caller, None)).ok_or(Refusal::Anonymous);
    };
    let refusal = caller.as_ref().map_or(Refusal::Anonymous, |_| Refusal::NotFound);
    let caller = caller.unwrap_or_default();
    let agent = state
        .exposed_agent(name)
        .filter(|agent| caller.may_call(state, &agent.spec));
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
    let Some(given) = headers.get(header::ORIGIN) else {
        return Ok(None);
    };
    let (origin, expose) = (given.to_str().unwrap_or_default(), &call.expose);
    if origin.eq_ignore_ascii_case(&call.site.origin()) {
        return Ok(None);
    } else if expose
        .origins
        .iter()
        .any(|one| one.eq_ignore_ascii_case(origin) || one == "*" && !call.caller.is_basic)
    {
        return Ok(Some(given.clone()));
    }
    // A web application may take forms from other sites, as it would behind any proxy.
    if expose.protocol == ExposeProtocol::Http && expose.origins.is_empty() && !call.caller.is_basic {
        return Ok(None);
    }
    let detail =
        "pages of this origin may not call the agent: add the origin to `expose.origins` in its spec";
    Err(Problem::new(Code::Forbidden, detail))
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
