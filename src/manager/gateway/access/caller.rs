//! The identity of a caller, and the agents and keys that it may reach.
//!
//! Every check takes the current state, so that repeating it ends a long call whose token or rule is no longer valid.

use std::{fmt, sync::Arc, time::SystemTime};

use axum::http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use sha2::{Digest, Sha256};

use crate::{
    model::{
        AgentSpec, ExposeProtocol, Name, SsoRuleSpec, Timestamp, Token, TokenId,
        hub::{Address, AddressPattern, Key},
    },
    oidc::{CallerGrant, JwtCaller},
    security::Action,
    state::State,
};

/// The requests per second of a subject whose rule sets no rate.
const DEFAULT_RULE_RATE: u32 = 1000;

/// The ASCII characters of a claim that are percent-encoded in a header.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The sender of a request.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) enum Caller {
    #[default]
    Anonymous,
    /// An anonymous request for a page on which users sign in. See [`has_sign_in_page`].
    PageVisitor,
    Token {
        token: Arc<Token>,
        /// See [`Self::is_ambient`].
        is_ambient: bool,
    },
    Jwt(Arc<JwtCaller>),
}

/// The owner of limits and of request ids. All JWTs of one subject have the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::gateway) enum CallerId {
    Token(TokenId),
    /// A hash of the issuer and the subject.
    Subject([u8; 16]),
}

impl CallerId {
    fn of_subject(issuer: &str, subject: &str) -> Self {
        let hash = Sha256::new()
            .chain_update((issuer.len() as u64).to_be_bytes())
            .chain_update(issuer)
            .chain_update(subject)
            .finalize();
        let mut short = [0; 16];
        short.copy_from_slice(&hash[..16]);
        Self::Subject(short)
    }
}

/// Message ids are derived from this text, so every manager and version must write the same.
impl fmt::Display for CallerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(id) => write!(f, "{}", id.0),
            Self::Subject(hash) => write!(f, "jwt-{:032x}", u128::from_be_bytes(*hash)),
        }
    }
}

/// Calls with the same credential lose their access at the same moment, and so may share a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::gateway) enum CredentialId {
    Token(TokenId),
    /// The address of the result of one verification. An open connection keeps that result alive, so the address is unique.
    Jwt(usize),
    Session(u128),
}

pub(super) fn is_current(expires_at: Option<Timestamp>, state: &State) -> bool {
    expires_at.is_none_or(|end| end > Timestamp::from(SystemTime::now()).max(state.now()))
}

/// Whether a rule gives callers access to an agent of this name.
pub(super) fn covers(rule: &SsoRuleSpec, name: &Name) -> bool {
    rule.is_for_callers() && rule.agents.iter().any(|pattern| pattern.matches(name))
}

/// Whether anyone may load the page at an agent's root, although its keys need a credential. A browser cannot send a JWT when it
/// opens a page, and the user has none yet. An admin has to allow the agent to be public, as for any other anonymous access.
pub(super) fn has_sign_in_page(state: &State, spec: &AgentSpec) -> bool {
    spec.exposed_as() == Some(ExposeProtocol::Keys)
        && state.gateway_settings().policy.allows_public(&spec.name)
        && state
            .sso_rules()
            .any(|rule| rule.spec.key_claim.is_some() && !rule.spec.browser && covers(&rule.spec, &spec.name))
}

fn escaped(claim: &str) -> String {
    utf8_percent_encode(claim, ESCAPED).to_string()
}

/// An issuer's URL has no fragment, so two subjects never get the same text.
fn subject_label(jwt: &JwtCaller) -> String {
    format!("jwt:{}#{}", escaped(&jwt.issuer), escaped(&jwt.subject))
}

impl Caller {
    pub fn id(&self) -> Option<CallerId> {
        match self {
            Self::Anonymous | Self::PageVisitor => None,
            Self::Token { token, .. } => Some(CallerId::Token(token.id)),
            Self::Jwt(jwt) => Some(CallerId::of_subject(&jwt.issuer, &jwt.subject)),
        }
    }

    pub fn credential_id(&self) -> Option<CredentialId> {
        match self {
            Self::Anonymous | Self::PageVisitor => None,
            Self::Token { token, .. } => Some(CredentialId::Token(token.id)),
            Self::Jwt(jwt) => Some(
                jwt.session
                    .map_or(CredentialId::Jwt(Arc::as_ptr(jwt).addr()), CredentialId::Session),
            ),
        }
    }

    pub fn token(&self) -> Option<&Token> {
        match self {
            Self::Token { token, .. } => Some(token.as_ref()),
            _ => None,
        }
    }

    /// Whether it has come by a password or a cookie, which a browser also attaches to requests from other sites.
    pub fn is_ambient(&self) -> bool {
        match self {
            Self::Anonymous | Self::PageVisitor => false,
            Self::Token { is_ambient, .. } => *is_ambient,
            Self::Jwt(jwt) => jwt.session.is_some(),
        }
    }

    /// Its name in the access log.
    pub fn label(&self) -> Option<String> {
        match self {
            Self::Jwt(jwt) => Some(subject_label(jwt)),
            _ => self.token().map(|token| token.name.as_str().to_owned()),
        }
    }

    /// Its requests per second, if it has a rate of its own. A subject has the highest rate of its rules.
    pub fn rate(&self) -> Option<u32> {
        match self {
            Self::Jwt(jwt) => {
                let rates = jwt.grants.iter().map(|grant| grant.rule.spec.rate);
                rates.map(|rate| rate.unwrap_or(DEFAULT_RULE_RATE)).max()
            }
            _ => self.token()?.scope.as_ref().map(|scope| scope.rate),
        }
    }

    /// Adds the headers that describe the subject of a JWT. The client's own `Quorate-*` headers must have been removed.
    pub fn describe_subject(&self, spec: &AgentSpec, headers: &mut HeaderMap) {
        let Self::Jwt(jwt) = self else { return };
        let key = self.own_key(spec).map(|key| escaped(key.as_str()));
        for (name, value) in [
            ("quorate-caller", Some(subject_label(jwt))),
            ("quorate-caller-name", Some(escaped(&jwt.name))),
            ("quorate-caller-key", key),
        ] {
            if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
                headers.insert(name, value);
            }
        }
    }

    /// The key of this agent to which a rule binds it.
    pub fn own_key(&self, spec: &AgentSpec) -> Option<Key> {
        self.grants(&spec.name).find_map(|grant| grant.key.clone())
    }

    /// Whether it may call the agent now.
    pub fn may_call(&self, state: &State, spec: &AgentSpec) -> bool {
        let is_visiting = || matches!(self, Self::PageVisitor) && has_sign_in_page(state, spec);
        spec.expose.is_some()
            && !spec.exposes_tcp()
            && (state.is_public(spec) || self.has_credential_for(state, spec) || is_visiting())
    }

    /// Whether it could also call the agent if that were not public.
    pub fn has_credential_for(&self, state: &State, spec: &AgentSpec) -> bool {
        // Only these protocols check the key.
        let has_keys = spec.keyed
            && matches!(
                spec.exposed_as(),
                Some(ExposeProtocol::Keys | ExposeProtocol::Webhook)
            );
        let names_agent = |keys: &AddressPattern| {
            has_keys && matches!(keys, AddressPattern::Keys(agents, _) if agents.matches(&spec.name))
        };
        self.has_token(state, spec, names_agent) || self.has_grant(state, spec, |_| has_keys)
    }

    /// Whether it may reach this address of an agent that it may call. A rule's binding also holds for a public agent.
    pub fn may_reach(&self, state: &State, spec: &AgentSpec, to: &Address) -> bool {
        if self.grants(&spec.name).next().is_some() {
            return self.has_grant(state, spec, |key| to.key() == Some(key));
        }
        state.is_public(spec) || self.has_token(state, spec, |keys| keys.matches(to))
    }

    /// Whether its token allows the whole agent, or has a pattern of keys that `suffices`.
    fn has_token(&self, state: &State, spec: &AgentSpec, suffices: impl Fn(&AddressPattern) -> bool) -> bool {
        let Some(token) = self.token().and_then(|token| state.token(token.id)) else {
            return false;
        };
        let is_named = match &token.scope {
            Some(scope) => {
                scope.agents.iter().any(|pattern| pattern.matches(&spec.name))
                    || scope.keys.iter().any(suffices)
            }
            None => token.role.allows(Action::Write),
        };
        is_named && token.namespaces.covers(spec.name.as_str()) && is_current(token.expires_at, state)
    }

    /// Whether a rule allows its JWT the whole agent, or a key that `suffices`.
    fn has_grant(&self, state: &State, spec: &AgentSpec, suffices: impl Fn(&Key) -> bool) -> bool {
        let Self::Jwt(jwt) = self else { return false };
        let is_unchanged = |grant: &CallerGrant| {
            let rule = state.sso_rule(&grant.rule.name);
            rule.is_some_and(|rule| rule.version == grant.rule.version || rule.spec == grant.rule.spec)
        };
        let allows = |grant: &CallerGrant| grant.key.as_ref().is_none_or(&suffices);
        // A call in flight may rely on any of the rules, so all of them must still hold.
        is_current(Some(jwt.expires_at), state)
            && self.grants(&spec.name).all(is_unchanged)
            && self.grants(&spec.name).any(allows)
    }

    /// The grants of its JWT for an agent.
    fn grants<'a>(&'a self, agent: &'a Name) -> impl Iterator<Item = &'a CallerGrant> {
        let all: &[CallerGrant] = match self {
            Self::Jwt(jwt) => jwt.grants.as_slice(),
            _ => &[],
        };
        all.iter().filter(move |grant| covers(&grant.rule.spec, agent))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn different_subjects_and_issuers_never_share_an_identity() {
        let subjects = [
            ("https://a.example", "/x1"),
            ("https://a.example/x", "1"),
            ("https://b.example/x", "1"),
            ("https://a.example", "é"),
            ("https://a.example", "%C3%A9"),
            ("https://a.example", "1"),
            ("https://a.example", "1 "),
        ];
        let callers = subjects.map(|(issuer, subject)| {
            Caller::Jwt(Arc::new(JwtCaller {
                issuer: issuer.into(),
                subject: subject.into(),
                name: "same".into(),
                expires_at: Timestamp(0),
                grants: Vec::new(),
                session: None,
            }))
        });
        let ids: HashSet<_> = callers.iter().map(|one| one.id().unwrap().to_string()).collect();
        let labels: HashSet<_> = callers.iter().map(|one| one.label().unwrap()).collect();
        assert_eq!((ids.len(), labels.len()), (subjects.len(), subjects.len()));
        assert!(labels.contains("jwt:https://a.example#1%20"));
        assert_eq!(CallerId::Token(TokenId(17)).to_string(), "17");
    }
}
