//! The cookie by which the gateway knows a browser on an agent's own host, so that `Authorization` is free for the agent's own login.
//!
//! It is sealed with the agent's id and the host, and managers store nothing about it. It names a token or rules, and is valid only
//! while those are. No agent can read it or set it.

use std::{sync::Arc, time::Duration};

use axum::http::{HeaderMap, HeaderValue, header};
use serde::{Deserialize, Serialize};

use super::{
    caller::{Caller, covers, is_current},
    credential::verify_token,
};
use crate::{
    gateway::site::Site,
    model::{Agent, Name, Revision, Timestamp, hub::Key},
    oidc::{CallerGrant, JwtCaller},
    security::{ApiToken, Keyring},
    state::State,
};

pub(super) const SESSION: &str = "quorate-session";

/// Binds a sign-in to the browser that has started it.
pub(super) const SIGN_IN: &str = "quorate-sign-in";

/// Browsers accept a cookie with this prefix only from the host itself, and so not from a sibling. It needs TLS.
const HOST_ONLY: &str = "__Host-";

const LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// The most rules in one session, and the most cookies of one name that are tried.
const MAX_GRANTS: usize = 4;
const MAX_COOKIES: usize = 4;

fn is_reserved(pair: &[u8]) -> bool {
    // Browsers send a cookie without a name as its value alone.
    let pair = pair.trim_ascii();
    let name = pair
        .strip_prefix(b"=")
        .unwrap_or(pair)
        .split(|byte| b"=;".contains(byte))
        .next();
    let name = name.unwrap_or_default().trim_ascii();
    let name = name.strip_prefix(HOST_ONLY.as_bytes()).unwrap_or(name);
    [SESSION, SIGN_IN].iter().any(|own| own.as_bytes() == name)
}

fn full_name(site: &Site, name: &str) -> String {
    format!("{}{name}", if site.scheme == "https" { HOST_ONLY } else { "" })
}

/// A `Set-Cookie` header. A lifetime of zero deletes the cookie.
pub(super) fn set_cookie(site: &Site, name: &str, value: &str, lifetime: Duration) -> Option<HeaderValue> {
    let secure = if site.scheme == "https" { "; Secure" } else { "" };
    let (name, seconds) = (full_name(site, name), lifetime.as_secs());
    let mut header = HeaderValue::try_from(format!(
        "{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"
    ))
    .ok()?;
    header.set_sensitive(true);
    Some(header)
}

/// Removes an agent's attempts to set the gateway's cookies.
pub(in crate::gateway) fn protect_cookies(response: &mut HeaderMap) {
    let all = response.get_all(header::SET_COOKIE);
    if all.iter().any(|cookie| is_reserved(cookie.as_bytes())) {
        let kept = Vec::from_iter(
            all.iter()
                .filter(|cookie| !is_reserved(cookie.as_bytes()))
                .cloned(),
        );
        response.remove(header::SET_COOKIE);
        response.extend(kept.into_iter().map(|cookie| (header::SET_COOKIE, cookie)));
    }
}

/// The gateway's own cookies of a request, as `NAME=VALUE`.
#[derive(Default)]
pub(in crate::gateway) struct Cookies(Vec<Vec<u8>>);

impl Cookies {
    /// Takes them out of the request.
    pub(in crate::gateway) fn take(request: &mut HeaderMap) -> Self {
        let pairs = || {
            request
                .get_all(header::COOKIE)
                .iter()
                .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
        };
        if !pairs().any(is_reserved) {
            return Self::default();
        }
        let (own, others): (Vec<_>, Vec<_>) = pairs()
            .map(|pair| pair.trim_ascii().to_vec())
            .partition(|pair| is_reserved(pair));
        request.remove(header::COOKIE);
        let others = HeaderValue::from_bytes(&others.join(&b"; "[..]))
            .ok()
            .filter(|line| !line.is_empty());
        request.extend(others.map(|line| (header::COOKIE, line)));
        Self(own)
    }

    pub(super) fn values(&self, site: &Site, name: &str) -> impl Iterator<Item = &[u8]> {
        let start = full_name(site, name) + "=";
        self.0
            .iter()
            .filter_map(move |pair| pair.strip_prefix(start.as_bytes()))
            .take(MAX_COOKIES)
    }

    /// The caller of the session, if there is a valid one for the private agent of this host.
    pub(in crate::gateway) fn caller(&self, keyring: &Keyring, state: &State, site: &Site) -> Option<Caller> {
        let name = site
            .agent
            .as_deref()
            .filter(|_| !self.0.is_empty() && !site.has_prefix)?;
        let agent = state
            .exposed_agent(name)
            .filter(|agent| !state.is_public(&agent.spec))?;
        let context = context(agent, site);
        self.values(site, SESSION).find_map(|text| {
            keyring
                .open_from_browser::<Session>(&context, text)?
                .caller(state)
        })
    }
}

/// The layout of [`Session`] is part of the context, so a release that changes it only ends the old sessions.
fn context(agent: &Agent, site: &Site) -> String {
    format!("session 1 {} {}", agent.id, site.host())
}

/// The content of the cookie.
#[derive(Serialize, Deserialize)]
pub(super) struct Session {
    expires_at: Timestamp,
    holder: Holder,
}

#[derive(Serialize, Deserialize)]
enum Holder {
    /// The whole token, so that a copy of the keyring cannot forge a session for it.
    Token(String),
    User {
        id: u128,
        subject: String,
        name: String,
        /// The name and the version of each rule that has accepted the user, and the key that it binds.
        grants: Vec<(Name, Revision, Option<Key>)>,
    },
}

pub(super) fn now() -> Timestamp {
    std::time::SystemTime::now().into()
}

impl Session {
    pub(super) fn of_token(token: &ApiToken) -> Self {
        Self {
            expires_at: now().after(LIFETIME),
            holder: Holder::Token(token.to_string()),
        }
    }

    /// Returns `None` unless a rule for browsers gives the user access to the agent. The session outlasts the ID token.
    pub(super) fn of_user(user: &JwtCaller, agent: &Name) -> Option<Self> {
        let grants = user
            .grants
            .iter()
            .filter(|grant| grant.rule.spec.browser && covers(&grant.rule.spec, agent));
        let grants = Vec::from_iter(grants.take(MAX_GRANTS));
        let lifetimes = grants.iter().map(|grant| {
            grant
                .rule
                .spec
                .token_seconds
                .map_or(LIFETIME, Duration::from_secs)
        });
        Some(Self {
            expires_at: now().after(lifetimes.min()?),
            holder: Holder::User {
                id: rand::random(),
                subject: user.subject.clone(),
                name: user.name.clone(),
                grants: grants
                    .iter()
                    .map(|one| (one.rule.name.clone(), one.rule.version, one.key.clone()))
                    .collect(),
            },
        })
    }

    pub(super) fn cookie(&self, keyring: &Keyring, agent: &Agent, site: &Site) -> Option<HeaderValue> {
        let value = keyring.seal_for_browser(&context(agent, site), self)?;
        set_cookie(site, SESSION, &value, self.expires_at.since(now()))
    }

    fn caller(self, state: &State) -> Option<Caller> {
        is_current(Some(self.expires_at), state).then_some(())?;
        let (id, subject, name, grants) = match self.holder {
            Holder::Token(token) => return verify_token(&token.parse().ok()?, true, state),
            Holder::User {
                id,
                subject,
                name,
                grants,
            } => (id, subject, name, grants),
        };
        let grants = grants.into_iter().map(|(rule, version, key)| {
            let rule = state
                .sso_rule(&rule)
                .filter(|rule| rule.version == version)?
                .clone();
            Some(CallerGrant { rule, key })
        });
        let grants: Vec<_> = grants.collect::<Option<_>>()?;
        Some(Caller::Jwt(Arc::new(JwtCaller {
            issuer: grants.first()?.rule.spec.issuer.clone(),
            subject,
            name,
            expires_at: self.expires_at,
            grants,
            session: Some(id),
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_neither_gets_nor_sets_the_cookies() {
        let mut request = HeaderMap::new();
        for line in [
            "a=1; quorate-session=x;b=2",
            "__Host-quorate-sign-in=y; quorate-replica=1",
        ] {
            request.append(header::COOKIE, HeaderValue::from_static(line));
        }
        assert_eq!(Cookies::take(&mut request).0.len(), 2);
        assert_eq!(request[header::COOKIE], "a=1; b=2; quorate-replica=1");

        let mut response = HeaderMap::new();
        for line in [
            " quorate-session =x; Domain=example.org",
            "=quorate-session=x",
            "a=1",
            "__Host-quorate-session=x",
            "b=2",
        ] {
            response.append(header::SET_COOKIE, HeaderValue::from_static(line));
        }
        protect_cookies(&mut response);
        assert_eq!(
            Vec::from_iter(response.get_all(header::SET_COOKIE)),
            ["a=1", "b=2"]
        );
    }
}
