//! Signs a browser in at the issuer of a rule for callers.
//!
//! ```text
//!  page on the agent's host ─> issuer ─> /_quorate/callback on the gateway's host ─> /_quorate/sign-in on the agent's host ─> page
//! ```
//!
//! There is one callback for all agents, so that the issuer needs one redirect URI. Managers store nothing, so any of them can serve
//! any step. The issuer's code works once, and only in the browser that has started the sign-in.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{
    caller::{covers, is_current},
    credential::Credential,
    is_navigation,
    session::{Cookies, SESSION, SIGN_IN, Session, now, set_cookie},
};
use crate::{
    gateway::{Call, Gateway, site::Site},
    http::{Code, Problem},
    model::{CodeFlow, Name, SsoRule, Timestamp},
    oidc::{JwtError, code_in},
};

pub(in crate::gateway) const CALLBACK_PATH: &str = "/_quorate/callback";
const SIGN_IN_PATH: &str = "/_quorate/sign-in";
const SIGN_OUT_PATH: &str = "/_quorate/sign-out";

/// The contexts of the sealed values, with the version of their layout.
const ATTEMPT: &str = "sign-in attempt 1";
const TICKET: &str = "sign-in ticket 1";

/// The time that the user has for signing in, and the browser for its last redirect.
const PATIENCE: Duration = Duration::from_secs(600);
const LAST_STEP: Duration = Duration::from_secs(60);

/// A longer path is not remembered, because issuers limit the size of `state`.
const MAX_PATH: usize = 1024;

/// The `state` parameter.
#[derive(Serialize, Deserialize)]
struct Attempt {
    expires_at: Timestamp,
    rule: Name,
    agent: Name,
    host: String,
    path: String,
    /// The hash of the browser's cookie [`SIGN_IN`].
    browser: [u8; 32],
    flow: CodeFlow,
}

fn see_other(location: &str, cookie: Option<HeaderValue>) -> Result<Response, Problem> {
    let location = HeaderValue::from_bytes(location.as_bytes()).map_err(|_| invalid())?;
    let mut response = (StatusCode::SEE_OTHER, [(header::LOCATION, location)]).into_response();
    response
        .headers_mut()
        .extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    Ok(response)
}

/// Keeps a response from caches, and its URL, which may have the issuer's code, from the scripts of agents in the same origin.
fn confidential(result: Result<Response, Problem>) -> Response {
    let mut response = result.into_response();
    for (name, value) in [
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CONTENT_SECURITY_POLICY, "sandbox"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

fn invalid() -> Problem {
    let detail = "this sign-in has expired, or was started in another browser: open the agent's page again, with cookies allowed";
    Problem::new(Code::Forbidden, detail)
}

fn issuer_failed(code: Code, rule: &SsoRule, why: &str) -> Problem {
    Problem::new(
        code,
        format!("cannot sign in at the issuer `{}`: {why}", rule.spec.issuer),
    )
}

fn query_of(request: &Request) -> BTreeMap<String, String> {
    let url = Url::parse(&format!(
        "http://gateway/?{}",
        request.uri().query().unwrap_or_default()
    ));
    url.iter()
        .flat_map(|url| url.query_pairs().into_owned())
        .collect()
}

impl Gateway {
    /// Sends a browser without a credential to an issuer. That depends only on the name in the host, and not on whether it exists.
    pub(in crate::gateway) fn begin_sign_in(
        self: &Arc<Self>,
        site: &Site,
        request: &Request,
        cookies: &Cookies,
    ) -> Option<impl Future<Output = Response> + use<>> {
        let opens_page = request.method() == Method::GET && is_navigation(request) && !site.has_prefix;
        let agent: Name = site.agent.as_deref().filter(|_| opens_page)?.parse().ok()?;
        let state = self.deps.consensus.objects();
        let rule = state
            .sso_rules()
            .find(|rule| rule.spec.browser && covers(&rule.spec, &agent))?
            .clone();
        // Several tabs may be signing in at once.
        let known = cookies
            .values(site, SIGN_IN)
            .find_map(|value| u128::from_str_radix(str::from_utf8(value).ok()?, 16).ok());
        let secret = format!("{:032x}", known.unwrap_or_else(rand::random));
        let path = request.uri().path_and_query().map(|path| path.as_str());
        let attempt = Attempt {
            expires_at: now().after(PATIENCE),
            rule: rule.name.clone(),
            agent,
            host: site.host(),
            path: path
                .filter(|path| path.len() <= MAX_PATH)
                .unwrap_or("/")
                .to_owned(),
            browser: Sha256::digest(&secret).into(),
            flow: CodeFlow::new(self.settings.address.url() + CALLBACK_PATH, rand::random()),
        };
        let sealed = self.deps.keyring.seal_for_browser(ATTEMPT, &attempt)?;
        let cookie = set_cookie(site, SIGN_IN, &secret, PATIENCE);
        let gateway = self.clone();
        let verifier = self.deps.verifier.clone();
        Some(async move {
            let link = async move {
                let link = verifier.sign_in_link(&rule.spec, &attempt.flow, &sealed).await;
                link.map_err(|why| issuer_failed(Code::TargetUnreachable, &rule, &why))
            };
            let link = gateway
                .on_manager(link)
                .await
                .unwrap_or_else(|| Err(crate::gateway::stopping()));
            confidential(link.and_then(|link| see_other(&link, cookie)))
        })
    }

    /// Answers a request for one of the gateway's own paths.
    pub(in crate::gateway) fn continue_sign_in<'a>(
        self: &'a Arc<Self>,
        site: &'a Site,
        request: &Request,
        cookies: &'a Cookies,
    ) -> Option<impl Future<Output = Response> + use<'a>> {
        let paths = if site.has_prefix {
            &[CALLBACK_PATH][..]
        } else {
            &[SIGN_IN_PATH, SIGN_OUT_PATH]
        };
        let path = *paths.iter().find(|path| **path == request.uri().path())?;
        let query = query_of(request);
        let from = request.headers().get("sec-fetch-site");
        let is_forged = from.is_some_and(|site| site == "same-site" || site == "cross-site");
        Some(async move {
            // The rule or the agent may have been created through another manager a moment ago.
            if path != SIGN_OUT_PATH {
                self.catch_up().await;
            }
            confidential(match path {
                CALLBACK_PATH => self.callback(&query),
                SIGN_IN_PATH => self.finish_sign_in(site, &query, cookies).await,
                _ if is_forged => Err(Problem::new(
                    Code::Forbidden,
                    "another site cannot sign you out: open this address directly",
                )),
                _ => {
                    let text = "You are signed out of this site. If you entered a token, close the browser so that it forgets it.\n";
                    let mut response = text.into_response();
                    let cookie = set_cookie(site, SESSION, "", Duration::ZERO);
                    response
                        .headers_mut()
                        .extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
                    Ok(response)
                }
            })
        })
    }

    fn rule_of(&self, attempt: &Attempt) -> Result<Arc<SsoRule>, Problem> {
        let state = self.deps.consensus.objects();
        let rule = state
            .sso_rule(&attempt.rule)
            .filter(|rule| rule.spec.browser && rule.spec.is_for_callers());
        rule.filter(|_| is_current(Some(attempt.expires_at), &state))
            .cloned()
            .ok_or_else(invalid)
    }

    /// Passes the issuer's code on to the agent's host.
    ///
    /// It is sealed together with its attempt. A service worker of that agent can read the URL, and could otherwise redeem a code
    /// that was requested for another agent. The port is the gateway's own, whatever the first request has claimed.
    fn callback(&self, query: &BTreeMap<String, String>) -> Result<Response, Problem> {
        let keyring = &self.deps.keyring;
        let attempt = query
            .get("state")
            .and_then(|text| keyring.open_from_browser(ATTEMPT, text.as_bytes()));
        let mut attempt: Attempt = attempt.ok_or_else(invalid)?;
        let rule = self.rule_of(&attempt)?;
        let code = code_in(&rule.spec, query).map_err(|why| issuer_failed(Code::Forbidden, &rule, &why))?;
        attempt.expires_at = now().after(LAST_STEP);
        let ticket = keyring
            .seal_for_browser(TICKET, &(&attempt, code))
            .ok_or_else(invalid)?;
        let origin = self.settings.address.origin_of(&attempt.host);
        see_other(&format!("{origin}{SIGN_IN_PATH}?ticket={ticket}"), None)
    }

    async fn finish_sign_in(
        self: &Arc<Self>,
        site: &Site,
        query: &BTreeMap<String, String>,
        cookies: &Cookies,
    ) -> Result<Response, Problem> {
        let keyring = &self.deps.keyring;
        let ticket = query
            .get("ticket")
            .and_then(|text| keyring.open_from_browser(TICKET, text.as_bytes()));
        let (attempt, code): (Attempt, String) = ticket.ok_or_else(invalid)?;
        let is_own = cookies
            .values(site, SIGN_IN)
            .any(|secret| Sha256::digest(secret)[..] == attempt.browser);
        if !is_own || attempt.host != site.host() || site.agent.as_deref() != Some(attempt.agent.as_str()) {
            return Err(invalid());
        }
        let rule = self.rule_of(&attempt)?;
        let (verifier, flow) = (self.deps.verifier.clone(), attempt.flow.clone());
        let user = self
            .on_manager(async move { verifier.redeem(&rule.spec, &flow, &code).await })
            .await;
        let user = user
            .ok_or_else(crate::gateway::stopping)?
            .map_err(|error: JwtError| Problem::new(Code::Forbidden, error.to_string()))?;
        let state = self.deps.consensus.objects();
        let session = Session::of_user(&user, &attempt.agent).zip(state.exposed_agent(&attempt.agent));
        let cookie = session.and_then(|(session, agent)| session.cookie(keyring, agent, site));
        let cookie = cookie.ok_or_else(|| {
            Problem::new(
                Code::Forbidden,
                format!("{} may call no exposed agent of this name", user.name),
            )
        })?;
        see_other(&format!("{}{}", site.origin(), attempt.path), Some(cookie))
    }
}

impl Call {
    /// The cookie for a browser that opens a page with a token as its password.
    pub(in crate::gateway) fn session_for(
        &self,
        credential: Option<&Credential>,
        request: &Request,
    ) -> Option<HeaderValue> {
        let Some(Credential::Token {
            token,
            is_basic: true,
        }) = credential
        else {
            return None;
        };
        let is_verified = self.caller.token().is_some_and(|known| token.verify(&known.hash));
        let is_public = self.gateway.deps.consensus.objects().is_public(&self.agent.spec);
        let is_wanted = is_verified && !is_public && !self.site.has_prefix && is_navigation(request);
        is_wanted
            .then(|| Session::of_token(token).cookie(&self.gateway.deps.keyring, &self.agent, &self.site))?
    }
}
