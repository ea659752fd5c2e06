//! Decides which token a JWT is exchanged for.
//!
//! A token has one role. If several rules accept the JWT, those with the most privileged role apply, and their namespaces are
//! combined. So a member of two teams can work in both, and never has a role in a namespace that no rule gives there.

use std::{sync::Arc, time::Duration};

use super::{
    Verifier,
    jwt::{Jwt, JwtError},
    now,
    refusal::unmatched,
};
use crate::{
    model::{Name, Revision, Role, Scope, SsoIdentity, SsoRule, SsoRuleSpec},
    state::State,
};

/// The default lifetimes of a token, in seconds.
const PERSON_SECONDS: u64 = 12 * 3600;
const JOB_SECONDS: u64 = 3600;

/// The access that the rules give to a verified JWT.
#[derive(Debug)]
pub struct SignIn {
    pub identity: SsoIdentity,
    pub role: Role,
    pub namespaces: Scope,
    pub logs: bool,
    pub lifetime: Duration,
    /// The revision of the state that had these rules.
    pub checked_at: Revision,
}

impl Verifier {
    /// Verifies a JWT for a sign-in at the API. With `only`, no other rule is considered.
    pub async fn verify_sign_in(&self, text: &str, only: Option<&Name>) -> Result<SignIn, JwtError> {
        let (jwt, state) = (Jwt::parse(text, now())?, self.state());
        check_audience(&jwt, &state)?;
        self.verify(&jwt, &state).await?;
        decide(&jwt, &state, only).inspect_err(|error| self.log_refusal(&jwt, &state, error))
    }
}

pub(super) fn check_audience(jwt: &Jwt<'_>, state: &State) -> Result<(), JwtError> {
    let addressed: Vec<_> = state
        .sso_rules()
        .filter(|rule| jwt.claims.is_addressed_to(&rule.spec))
        .collect();
    if addressed.is_empty() {
        return Err(jwt.misaddressed());
    }
    // A JWT can have several audiences. Callers give theirs to other programs, so a second audience must not open the API.
    if addressed.iter().any(|rule| rule.spec.is_for_callers()) {
        let why = "this JWT is for calls through the gateway, and cannot be used to sign in to the API";
        return Err(JwtError::Invalid(why.into()));
    }
    Ok(())
}

fn privilege(rule: &SsoRuleSpec) -> u8 {
    match rule.role {
        Role::Admin => 4,
        Role::Operator => 3,
        Role::Viewer if rule.logs => 2,
        Role::Viewer => 1,
        Role::Agent | Role::Caller => 0,
    }
}

fn lifetime(rule: &SsoRuleSpec) -> Duration {
    let default = if rule.browser { PERSON_SECONDS } else { JOB_SECONDS };
    Duration::from_secs(rule.token_seconds.unwrap_or(default))
}

pub(super) fn decide(jwt: &Jwt<'_>, state: &State, only: Option<&Name>) -> Result<SignIn, JwtError> {
    let mut rules: Vec<&Arc<SsoRule>> = state.sso_rules().collect();
    rules.retain(|rule| {
        only.is_none_or(|name| rule.name == *name)
            && privilege(&rule.spec) > 0
            && jwt.claims.satisfy(&rule.spec)
    });
    let Some(best) = rules.iter().copied().max_by_key(|rule| privilege(&rule.spec)) else {
        return Err(unmatched(jwt, state, only));
    };
    rules.retain(|rule| privilege(&rule.spec) == privilege(&best.spec));
    // A rule for the whole cluster makes the others redundant.
    if rules.iter().any(|rule| rule.spec.namespaces.is_empty()) {
        rules.retain(|rule| rule.spec.namespaces.is_empty());
    }
    let namespaces: Vec<_> = rules
        .iter()
        .flat_map(|rule| rule.spec.namespaces.iter().cloned())
        .collect();
    let namespaces = Scope::try_from(namespaces).map_err(|error| {
        JwtError::Denied(format!(
            "too many rules match, and {error}: sign in with one rule"
        ))
    })?;
    Ok(SignIn {
        identity: SsoIdentity {
            rules: rules.iter().map(|rule| rule.name.clone()).collect(),
            subject: jwt.subject.clone(),
            name: jwt.claims.display_name(),
        },
        role: best.spec.role,
        namespaces,
        logs: best.spec.logs,
        lifetime: rules
            .iter()
            .map(|rule| lifetime(&rule.spec))
            .fold(Duration::MAX, Duration::min),
        checked_at: state.revision(),
    })
}
