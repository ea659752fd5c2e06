//! Validates a rule before it is stored.

use crate::model::{Role, Scope, SsoRuleSpec, issuer_url, text::is_plain};

const MAX_TEXT_BYTES: usize = 512;
const MAX_CLAIMS: usize = 16;
/// The values of one condition, and the agents of a rule.
const MAX_VALUES: usize = 64;
const MAX_SCOPES: usize = 16;
const MAX_CA_BYTES: usize = 16 << 10;
const MAX_TOKEN_SECONDS: u64 = 30 * 24 * 3600;
const MAX_RATE: u32 = 1_000_000;

/// Claims that say nothing about who the subject is.
const GENERIC_CLAIMS: [&str; 11] = [
    "iss",
    "aud",
    "azp",
    "exp",
    "iat",
    "nbf",
    "jti",
    "typ",
    "nonce",
    "email_verified",
    "token_use",
];

/// This issuer signs a JWT with any audience for every repository on GitHub.
const GITHUB_ACTIONS: &str = "https://token.actions.githubusercontent.com";

/// The claims of GitHub Actions that start with the owner of a repository, or identify it.
const GITHUB_OWNER_CLAIMS: [&str; 8] = [
    "sub",
    "repository",
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "workflow_ref",
    "enterprise",
    "enterprise_id",
];

fn require(holds: bool, problem: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem.into()) }
}

/// Checks everything that depends neither on the state nor on the issuer. The error says what to change.
pub fn check_rule(rule: &SsoRuleSpec) -> Result<(), String> {
    check_sizes(rule)?;
    let url = issuer_url(&rule.issuer, &rule.issuer)?;
    require(
        url.query().is_none() && url.fragment().is_none(),
        "`issuer` must have no query or fragment",
    )?;
    check_access(rule)?;
    check_conditions(rule)
}

fn check_sizes(rule: &SsoRuleSpec) -> Result<(), String> {
    require(
        rule.claims.len() <= MAX_CLAIMS
            && rule
                .claims
                .values()
                .all(|values| (1..=MAX_VALUES).contains(&values.len())),
        format!("`claims` can have {MAX_CLAIMS} conditions, each with 1 to {MAX_VALUES} values"),
    )?;
    let texts: [(&str, Vec<&String>); 6] = [
        ("`issuer`", vec![&rule.issuer]),
        ("`audience`", vec![&rule.audience]),
        ("`key_claim`", rule.key_claim.iter().collect()),
        (
            "`public_client_secret`",
            rule.public_client_secret.iter().collect(),
        ),
        ("each of `scopes`", rule.scopes.iter().collect()),
        (
            "each name and value in `claims`",
            rule.claims.keys().chain(rule.claims.values().flatten()).collect(),
        ),
    ];
    for (field, values) in texts {
        require(
            values
                .iter()
                .all(|text| (1..=MAX_TEXT_BYTES).contains(&text.len()) && is_plain(text)),
            format!("{field} must have 1 to {MAX_TEXT_BYTES} bytes, and no control characters"),
        )?;
    }
    let is_scope = |scope: &String| {
        scope
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(&byte))
    };
    require(
        rule.scopes.len() <= MAX_SCOPES && rule.scopes.iter().all(is_scope),
        format!("`scopes` can have {MAX_SCOPES} entries, without spaces, quotes or backslashes"),
    )?;
    require(
        rule.ca.as_ref().is_none_or(|ca| {
            ca.len() <= MAX_CA_BYTES && ca.contains("BEGIN CERTIFICATE") && !ca.contains("PRIVATE KEY")
        }),
        format!(
            "`ca` must be at most {} KiB of certificates in PEM, without a private key",
            MAX_CA_BYTES >> 10
        ),
    )?;
    require(
        rule.token_seconds
            .is_none_or(|seconds| (1..=MAX_TOKEN_SECONDS).contains(&seconds)),
        format!("`token_seconds` must be from 1 to {MAX_TOKEN_SECONDS} (30 days)"),
    )?;
    require(
        rule.rate.is_none_or(|rate| (1..=MAX_RATE).contains(&rate)),
        format!("`rate` must be from 1 to {MAX_RATE}"),
    )?;
    Scope::try_from(rule.namespaces.clone())
        .map(drop)
        .map_err(|error| error.to_string())
}

fn check_access(rule: &SsoRuleSpec) -> Result<(), String> {
    require(
        rule.role != Role::Agent,
        "a rule cannot give the role `agent`: use `viewer`, `operator`, `admin` or `caller`",
    )?;
    require(
        rule.role != Role::Admin || rule.namespaces.is_empty(),
        "an admin cannot be limited to namespaces: use the role `operator`, or omit `namespaces`",
    )?;
    require(
        rule.role == Role::Viewer || !rule.logs,
        "`logs` is only for the role `viewer`; operators and admins can always read logs",
    )?;
    require(
        rule.browser || rule.public_client_secret.is_none(),
        "`public_client_secret` requires `browser`",
    )?;
    if rule.is_for_callers() {
        require(
            (1..=MAX_VALUES).contains(&rule.agents.len()),
            format!("a rule for callers needs 1 to {MAX_VALUES} names or patterns in `agents`"),
        )?;
        require(
            rule.namespaces.is_empty() && (rule.browser || rule.token_seconds.is_none()),
            "callers get no token, so `namespaces` does not apply, and `token_seconds` only with `browser`: limit them with `agents`",
        )
    } else {
        require(
            rule.agents.is_empty() && rule.key_claim.is_none() && rule.rate.is_none(),
            "`agents`, `key_claim` and `rate` are only for the role `caller`",
        )?;
        require(
            rule.browser || rule.scopes.is_empty(),
            "`scopes` requires `browser` or the role `caller`",
        )
    }
}

fn check_conditions(rule: &SsoRuleSpec) -> Result<(), String> {
    let is_specific = |claim: &str| !GENERIC_CLAIMS.contains(&claim);
    require(
        rule.key_claim.as_deref().is_none_or(is_specific),
        "`key_claim` must be a claim that identifies the caller, such as `sub`",
    )?;
    // `*` and `*@*` exclude nobody.
    let restricts = |pattern: &String| !pattern.contains('*') || pattern.chars().any(char::is_alphanumeric);
    let has_condition = rule
        .claims
        .iter()
        .any(|(claim, patterns)| is_specific(claim) && patterns.iter().all(restricts));
    require(
        has_condition || rule.key_claim.is_some(),
        "the rule would accept everyone who has an account at the issuer: add a condition on a claim such as `groups`, `email` \
         or `sub`, whose value is more than `*`",
    )?;
    let fixes_owner = |pattern: &String| pattern.split_once('*').is_none_or(|(head, _)| head.contains('/'));
    let has_owner = rule.claims.iter().any(|(claim, patterns)| {
        GITHUB_OWNER_CLAIMS.contains(&claim.as_str()) && patterns.iter().all(fixes_owner)
    });
    require(
        rule.issuer != GITHUB_ACTIONS || has_owner,
        "the rule would accept other people's repositories on GitHub: add a condition such as `repository=OWNER/NAME`",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(changes: &Value) -> Result<(), String> {
        let mut rule = json!({"issuer": "https://sso.example", "audience": "q", "role": "viewer", "claims": {"groups": ["shop"]}});
        for (field, value) in changes.as_object().unwrap() {
            rule[field.as_str()] = value.clone();
        }
        check_rule(&serde_json::from_value(rule).unwrap())
    }

    #[test]
    fn usual_rules_are_accepted() {
        for changes in [
            json!({"logs": true, "namespaces": ["shop"], "browser": true, "scopes": ["groups"]}),
            json!({"role": "admin", "claims": {"email": ["*@example.org"]}}),
            json!({"role": "caller", "agents": ["chat"], "claims": {}, "key_claim": "sub"}),
            json!({"issuer": GITHUB_ACTIONS, "claims": {"sub": ["repo:acme/*"]}}),
            json!({"issuer": "http://127.0.0.1:8000"}),
        ] {
            assert_eq!(check(&changes), Ok(()), "{changes}");
        }
    }

    #[test]
    fn unsafe_and_contradictory_rules_are_refused() {
        for (changes, expected) in [
            (json!({"claims": {}}), "everyone"),
            (json!({"claims": {"sub": ["*"]}}), "everyone"),
            (json!({"claims": {"email": ["a@example.org", "*@*"]}}), "everyone"),
            (
                json!({"claims": {"aud": ["q"], "email_verified": ["true"]}}),
                "everyone",
            ),
            (json!({"claims": {"groups": []}}), "1 to 64 values"),
            (
                json!({"issuer": GITHUB_ACTIONS, "claims": {"ref": ["refs/heads/main"]}}),
                "GitHub",
            ),
            (
                json!({"issuer": GITHUB_ACTIONS, "claims": {"sub": ["repo:acme*"]}}),
                "GitHub",
            ),
            (json!({"role": "agent"}), "`agent`"),
            (json!({"role": "admin", "namespaces": ["shop"]}), "namespaces"),
            (json!({"role": "operator", "logs": true}), "`logs`"),
            (json!({"role": "caller"}), "`agents`"),
            (
                json!({"role": "caller", "agents": ["chat"], "key_claim": "iss"}),
                "`key_claim`",
            ),
            (json!({"claims": {}, "key_claim": "sub"}), "`caller`"),
            (json!({"issuer": "http://sso.example"}), "https"),
            (json!({"issuer": "https://sso.example?a=b"}), "query"),
            (json!({"audience": ""}), "`audience`"),
            (json!({"token_seconds": 0}), "`token_seconds`"),
            (json!({"browser": true, "scopes": ["a b"]}), "`scopes`"),
            (json!({"ca": "text"}), "`ca`"),
        ] {
            let error = check(&changes).unwrap_err();
            assert!(error.contains(expected), "{changes}: {error}");
        }
    }
}
