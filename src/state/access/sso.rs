//! Single sign-on: its rules, the keys of their issuers, and the tokens of sign-ins.
//!
//! A token of a sign-in exists only while all its rules are unchanged. Keys are recorded only for issuers that a rule names. These
//! tokens have bounds of their own, so sign-ins cannot use up the room for other tokens.

use std::sync::Arc;

use crate::{
    Decision, State,
    command::{Outcome, Precondition, Rejection, SsoCommand},
    model::{IssuerKeys, Name, ObjectKind, Revision, SsoRule, SsoRuleSpec, Timestamp, Token, TokenId},
};

const MAX_RULES: usize = 256;
/// The tokens of all sign-ins.
const MAX_SSO_TOKENS: usize = 10_000;
/// The tokens of one person or job from the same rules. A further sign-in replaces the oldest.
const MAX_PER_IDENTITY: usize = 128;

fn missing(name: &Name) -> Rejection {
    Rejection::Missing(format!("there is no single sign-on rule `{name}`"))
}

fn is_expired_sign_in(token: &Token, now: Timestamp) -> bool {
    token.identity.is_some() && token.expires_at.is_some_and(|end| end <= now)
}

impl State {
    pub(crate) fn decide_sso(&mut self, command: &SsoCommand) -> Decision {
        match command {
            SsoCommand::PutRule {
                name,
                spec,
                condition,
            } => self.put_sso_rule(name, spec, condition),
            SsoCommand::DeleteRule { name, condition } => {
                let rule = self.sso_rules.get(name).ok_or_else(|| missing(name))?;
                condition.check(Some(rule.version))?;
                self.sso_rules.remove(name);
                self.retire_sso_rule(name);
                Ok(Outcome::Done)
            }
            SsoCommand::SignIn { token, checked_at } => self.sign_in(token, *checked_at),
            SsoCommand::RecordKeys {
                issuer,
                jwks,
                replaces,
            } => self.record_issuer_keys(issuer, jwks, *replaces),
            SsoCommand::DeleteExpiredTokens => {
                let now = self.now;
                self.delete_tokens(|token| is_expired_sign_in(token, now));
                Ok(Outcome::Done)
            }
        }
    }

    fn put_sso_rule(&mut self, name: &Name, spec: &SsoRuleSpec, condition: &Precondition) -> Decision {
        let old = self.sso_rules.get(name).cloned();
        condition.check(old.as_ref().map(|old| old.version))?;
        if old.is_none() && self.sso_rules.len() >= MAX_RULES {
            return Err(Rejection::Quota(format!(
                "the cluster has reached its limit of {MAX_RULES} single sign-on rules: remove some first"
            )));
        }
        self.check_scope_exists(&spec.namespaces)?;
        let conflict = self.sso_rules.values().find(|other| {
            let is_shared = other.spec.issuer == spec.issuer && other.spec.audience == spec.audience;
            is_shared && other.name != *name && other.spec.is_for_callers() != spec.is_for_callers()
        });
        if let Some(other) = conflict {
            return Err(Rejection::Busy(format!(
                "rule `{}` has the same issuer and audience, and one JWT must not be valid both at the gateway and at the API: \
                 use another audience",
                other.name
            )));
        }
        let rule = SsoRule {
            name: name.clone(),
            spec: spec.clone(),
            version: self.revision,
        };
        self.sso_rules.insert(name.clone(), Arc::new(rule));
        if old.as_ref().is_some_and(|old| old.spec != *spec) {
            self.retire_sso_rule(name);
        }
        Ok(Outcome::Put {
            created: old.is_none(),
        })
    }

    /// Revokes the tokens of a rule that was changed or deleted, and drops the keys that no rule needs any more.
    fn retire_sso_rule(&mut self, name: &Name) {
        self.delete_tokens(|token| {
            token
                .identity
                .as_ref()
                .is_some_and(|identity| identity.rules.contains(name))
        });
        let unused = self
            .issuer_keys
            .keys()
            .filter(|issuer| !self.names_issuer(issuer));
        for issuer in unused.cloned().collect::<Vec<String>>() {
            self.issuer_keys.remove(&issuer);
        }
    }

    fn names_issuer(&self, issuer: &str) -> bool {
        self.sso_rules.values().any(|rule| rule.spec.issuer == issuer)
    }

    fn delete_tokens(&mut self, is_obsolete: impl Fn(&Token) -> bool) {
        let obsolete = self.tokens.values().filter(|token| is_obsolete(token));
        for id in obsolete.map(|token| token.id).collect::<Vec<_>>() {
            self.tokens.remove(&id);
        }
    }

    fn sign_in(&mut self, token: &Token, checked_at: Revision) -> Decision {
        let (Some(identity), Some(_)) = (&token.identity, token.expires_at) else {
            return Err(Rejection::Refused(
                "the token of a sign-in needs an identity and an expiry".into(),
            ));
        };
        for name in &identity.rules {
            if self
                .sso_rules
                .get(name)
                .is_none_or(|rule| rule.version > checked_at)
            {
                return Err(Rejection::Busy(format!(
                    "rule `{name}` changed during the sign-in: sign in again"
                )));
            }
        }
        if self
            .tokens
            .values()
            .any(|other| other.id == token.id || other.name == token.name)
        {
            return Err(Rejection::Exists {
                kind: ObjectKind::Token,
                name: token.name.to_string(),
            });
        }
        let own = self.tokens.values().filter(|other| {
            let other = other.identity.as_ref();
            other.is_some_and(|other| other.subject == identity.subject && other.rules == identity.rules)
        });
        let own: Vec<(Revision, TokenId)> = own.map(|other| (other.version, other.id)).collect();
        if own.len() >= MAX_PER_IDENTITY || self.tokens.len() - self.static_token_count() >= MAX_SSO_TOKENS {
            let (_, oldest) = own.into_iter().min().ok_or_else(|| {
                Rejection::Quota(format!(
                    "the cluster has reached its limit of {MAX_SSO_TOKENS} tokens from single sign-on: ask an administrator to \
                     revoke some, or to shorten their lifetime"
                ))
            })?;
            self.tokens.remove(&oldest);
        }
        self.insert_token(token);
        Ok(Outcome::TokenCreated(token.id))
    }

    fn record_issuer_keys(&mut self, issuer: &str, jwks: &str, replaces: Option<Revision>) -> Decision {
        if !self.names_issuer(issuer) {
            return Err(Rejection::Missing(format!(
                "no single sign-on rule names the issuer `{issuer}`"
            )));
        }
        let current = self.issuer_keys.get(issuer).map(|keys| keys.version);
        if current != replaces {
            return Err(Rejection::Condition { current });
        }
        let keys = IssuerKeys {
            jwks: jwks.to_owned(),
            version: self.revision,
        };
        self.issuer_keys.insert(issuer.to_owned(), Arc::new(keys));
        Ok(Outcome::Done)
    }
}

impl State {
    /// A rule for single sign-on, by name.
    pub fn sso_rule(&self, name: &Name) -> Option<&Arc<SsoRule>> {
        self.sso_rules.get(name)
    }

    /// All rules for single sign-on, sorted by name.
    pub fn sso_rules(&self) -> impl Iterator<Item = &Arc<SsoRule>> {
        self.sso_rules.values()
    }

    /// The recorded keys of an issuer.
    pub fn issuer_keys(&self, issuer: &str) -> Option<&Arc<IssuerKeys>> {
        self.issuer_keys.get(issuer)
    }

    /// Whether [`SsoCommand::DeleteExpiredTokens`] would delete a token at this time.
    pub fn has_expired_sign_ins(&self, now: Timestamp) -> bool {
        self.tokens.values().any(|token| is_expired_sign_in(token, now))
    }
}
