//! Explains why an authentic JWT matches no rule.
//!
//! The sender is shown its own claims, and nothing about the rules. The manager's log, which is for admins, has the conditions that
//! failed.

use serde_json::Value;

use super::{
    Verifier,
    claims::Claims,
    jwt::{Jwt, JwtError},
    lock,
};
use crate::{
    model::{Name, SsoRule, hub::Key, text::sanitize},
    rate_limit::RateLimit,
    state::State,
};

/// The rate of log lines. A caller of the gateway sends its JWT with every request.
pub(super) const LOG_RATE: RateLimit = RateLimit {
    per_second: 1,
    saved: 20,
};

/// The longest value, and the longest list of claims or conditions, in characters.
const MAX_VALUE: usize = 500;
const MAX_LIST: usize = 4000;

/// Claims that differ in every JWT, and so cannot be in a useful condition.
const VOLATILE_CLAIMS: [&str; 10] = [
    "exp",
    "iat",
    "nbf",
    "jti",
    "nonce",
    "auth_time",
    "at_hash",
    "c_hash",
    "sid",
    "session_state",
];

fn shortened(text: &str, most: usize) -> String {
    let ending = if text.chars().count() > most { "…" } else { "" };
    sanitize(text, most) + ending
}

fn shown(value: &Value) -> String {
    shortened(&value.to_string(), MAX_VALUE)
}

/// Why a claim counts as absent, if the JWT says so.
fn why_absent(claims: &Claims, name: &str) -> Option<&'static str> {
    // An issuer replaces a long list by a reference (OpenID Connect Core, section 5.6.2). Microsoft Entra may set `hasgroups` instead.
    let is_left_out = claims
        .get("_claim_names")
        .is_some_and(|names| names.get(name).is_some())
        || name == "groups" && claims.get("hasgroups").is_some();
    if claims.get(name).is_some() {
        None
    } else if is_left_out {
        Some("the issuer left it out, as it does when there are too many values")
    } else {
        let has_it = claims.entries().any(|(other, _)| other == name);
        has_it.then_some("the issuer has not verified it")
    }
}

fn addressed_rules<'a>(jwt: &'a Jwt<'_>, state: &'a State) -> impl Iterator<Item = &'a SsoRule> {
    let all = state.sso_rules().map(|rule| &**rule);
    all.filter(|rule| jwt.claims.is_addressed_to(&rule.spec))
}

/// The error for a JWT that no rule accepts. With `only`, no other rule was considered.
pub(super) fn unmatched(jwt: &Jwt<'_>, state: &State, only: Option<&Name>) -> JwtError {
    let (claims, holder) = (&jwt.claims, jwt.claims.display_name());
    let mut text = match only {
        Some(name) => format!("no rule named `{name}` accepts `{holder}`"),
        None => format!("no rule gives access to `{holder}`"),
    };
    if let Some(name) = addressed_rules(jwt, state).find_map(|rule| claims.other_client(&rule.spec)) {
        text += &format!(
            "; the JWT was issued to another application (see `{name}`), so use `quorate login --sso`"
        );
    }
    for name in ["groups", "email"] {
        if let Some(why) = why_absent(claims, name) {
            text += &format!("; `{name}` counts as absent, because {why}");
        }
    }
    let lasting = claims
        .entries()
        .filter(|(name, _)| !VOLATILE_CLAIMS.contains(&name.as_str()));
    let listed: Vec<_> = lasting
        .map(|(name, value)| format!("{name}={}", shown(value)))
        .collect();
    let listed = shortened(&listed.join(", "), MAX_LIST);
    JwtError::Denied(format!("{text}; the JWT's claims are: {listed}"))
}

/// The conditions that fail, in each rule with the JWT's issuer and audience.
pub(super) fn failed_conditions(jwt: &Jwt<'_>, state: &State) -> String {
    let (claims, mut failures) = (&jwt.claims, Vec::new());
    for SsoRule { name: rule, spec, .. } in addressed_rules(jwt, state) {
        let mut add = |name: &str, wanted: &str| {
            let found = match (claims.get(name), why_absent(claims, name)) {
                (Some(value), _) => shown(value),
                (None, Some(why)) => format!("absent ({why})"),
                (None, None) => "absent".to_owned(),
            };
            let wanted = shortened(wanted, MAX_VALUE);
            failures.push(format!(
                "rule {rule} needs {name} to be {wanted}, but it is {found}"
            ));
        };
        if let Some(name) = claims.other_client(spec) {
            add(name, &spec.audience);
        }
        for (name, patterns) in claims.unmet(spec) {
            add(name, &patterns.join(" or "));
        }
        if let Some(name) = &spec.key_claim
            && claims.one(name).is_none_or(|key| key.parse::<Key>().is_err())
        {
            add(name, "a valid key");
        }
    }
    shortened(&failures.join("; "), MAX_LIST)
}

impl Verifier {
    /// Logs why the rules refused an authentic JWT.
    pub(super) fn log_refusal(&self, jwt: &Jwt<'_>, state: &State, error: &JwtError) {
        if !lock(&self.0.refusal_log).try_spend(1) {
            return;
        }
        let (holder, issuer) = (jwt.claims.display_name(), &jwt.issuer);
        let why = Some(failed_conditions(jwt, state)).filter(|why| !why.is_empty());
        let why = why.unwrap_or_else(|| error.to_string());
        tracing::info!(target: "audit", %holder, %issuer, %why, "no rule for single sign-on accepted a JWT");
    }
}
