//! Verifies the JWTs of the gateway's callers.
//!
//! A caller sends the same JWT with every request, so results are cached. An entry is used only while the JWT has not expired,
//! no rule for callers has changed, and the issuer has the same keys.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use sha2::{Digest, Sha256};

use super::{
    Verifier,
    jwt::{Jwt, JwtError, unverified_claims},
    keys::KeySet,
    lock, now,
    refusal::unmatched,
};
use crate::{
    model::{Revision, SsoRule, Timestamp, hub::Key},
    state::State,
};

const MAX_CACHED: usize = 8192;

/// The sender of a JWT that at least one rule for callers accepts.
#[derive(Debug)]
pub struct JwtCaller {
    pub issuer: String,
    /// The claim `sub`, which is unique only within its issuer.
    pub subject: String,
    /// An email address or a user name, or else the subject.
    pub name: String,
    pub expires_at: Timestamp,
    /// One entry for each accepting rule, sorted by the rule's name.
    pub grants: Vec<CallerGrant>,
    /// The random id of the browser's session, if its cookie stands in for the JWT.
    pub session: Option<u128>,
}

/// The access that one rule gives to a caller.
#[derive(Debug)]
pub struct CallerGrant {
    pub rule: Arc<SsoRule>,
    /// The only key that the caller may reach through this rule. It is set exactly if the rule has a `key_claim`.
    pub key: Option<Key>,
}

fn caller_rules(state: &State) -> impl Iterator<Item = &Arc<SsoRule>> {
    state.sso_rules().filter(|rule| rule.spec.is_for_callers())
}

/// Whether a bearer value claims to be a JWT with the issuer and the audience of a rule for callers. It verifies nothing.
pub(crate) fn is_caller_jwt(state: &State, bearer: &str) -> bool {
    caller_rules(state).next().is_some()
        && unverified_claims(bearer)
            .is_some_and(|claims| caller_rules(state).any(|rule| claims.is_addressed_to(&rule.spec)))
}

/// The number of rules for callers, and their latest version. Every change of those rules changes one of the two.
pub(super) fn rules_version(state: &State) -> (usize, Revision) {
    caller_rules(state).fold((0, 0), |(count, latest), rule| {
        (count + 1, rule.version.max(latest))
    })
}

pub(super) fn decide(jwt: &Jwt<'_>, state: &State) -> Result<JwtCaller, JwtError> {
    let accepting = caller_rules(state).filter(|rule| jwt.claims.satisfy(&rule.spec));
    let grants = accepting.filter_map(|rule| {
        // A rule that binds a key accepts no JWT without a usable one.
        let key = match &rule.spec.key_claim {
            Some(claim) => Some(jwt.claims.one(claim)?.parse::<Key>().ok()?),
            None => None,
        };
        let rule = Arc::clone(rule);
        Some(CallerGrant { rule, key })
    });
    let grants: Vec<_> = grants.collect();
    if grants.is_empty() {
        return Err(unmatched(jwt, state, None));
    }
    Ok(JwtCaller {
        issuer: jwt.issuer.clone(),
        subject: jwt.subject.clone(),
        name: jwt.claims.display_name(),
        expires_at: jwt.expires_at,
        grants,
        session: None,
    })
}

#[derive(Clone)]
struct Verified {
    caller: Arc<JwtCaller>,
    rules_version: (usize, Revision),
    keys: Arc<KeySet>,
}

/// Verified JWTs, by their SHA-256.
#[derive(Default)]
pub(super) struct CallerCache(Mutex<HashMap<[u8; 32], Verified>>);

impl CallerCache {
    fn get(&self, hash: &[u8; 32]) -> Option<Verified> {
        lock(&self.0).get(hash).cloned()
    }

    fn insert(&self, hash: [u8; 32], verified: Verified) {
        let mut entries = lock(&self.0);
        let evicted = entries
            .keys()
            .next()
            .copied()
            .filter(|_| entries.len() >= MAX_CACHED);
        if let Some(evicted) = evicted {
            entries.remove(&evicted);
        }
        entries.insert(hash, verified);
    }

    pub fn forget_expired(&self, now: Timestamp) {
        lock(&self.0).retain(|_, verified| verified.caller.expires_at > now);
    }
}

impl Verifier {
    /// Verifies a caller's JWT. It needs no quorum, and waits for the issuer only if the key is unknown.
    pub async fn verify_caller(&self, text: &str) -> Result<Arc<JwtCaller>, JwtError> {
        let state = self.state();
        let (hash, rules_version): ([u8; 32], _) = (Sha256::digest(text).into(), rules_version(&state));
        if let Some(known) = self.0.callers.get(&hash)
            && known.caller.expires_at > now()
            && known.rules_version == rules_version
            && Arc::ptr_eq(&known.keys, &self.issuer(&known.caller.issuer).keys(&state))
        {
            return Ok(known.caller);
        }
        let jwt = Jwt::parse(text, now())?;
        let is_addressed = caller_rules(&state).any(|rule| jwt.claims.is_addressed_to(&rule.spec));
        if !is_addressed {
            return Err(jwt.misaddressed());
        }
        let keys = self.verify(&jwt, &state).await?;
        let caller = decide(&jwt, &state).inspect_err(|error| self.log_refusal(&jwt, &state, error));
        let caller = Arc::new(caller?);
        let verified = Verified {
            caller: Arc::clone(&caller),
            rules_version,
            keys,
        };
        self.0.callers.insert(hash, verified);
        Ok(caller)
    }
}
