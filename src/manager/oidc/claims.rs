//! The claims of a JWT, and the conditions of a rule on them.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::model::{SsoRuleSpec, text::sanitize};

/// The longest name of a person or job in the audit log, in characters.
const MAX_NAME: usize = 256;

/// The claims that name the client to which a JWT was issued: in OpenID Connect, in RFC 9068, at Okta and at Microsoft Entra.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct Claims(Map<String, Value>);

/// Finds a claim, in which a dot may separate levels. A level's own name may have dots too, as in `kubernetes.io.namespace`.
fn find<'a>(object: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    object.get(name).or_else(|| {
        name.match_indices('.')
            .find_map(|(at, _)| find(object.get(&name[..at])?.as_object()?, &name[at + 1..]))
    })
}

fn scalar(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(Cow::Borrowed(text.as_str())),
        Value::Bool(_) | Value::Number(_) => Some(Cow::Owned(value.to_string())),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Whether a text matches a pattern in which each `*` stands for any characters.
fn is_match(pattern: &str, text: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(head).and_then(|text| text.strip_suffix(tail));
    let unmatched = inner.and_then(|inner| {
        middle
            .split('*')
            .try_fold(inner, |left, part| Some(left.split_once(part)?.1))
    });
    unmatched.is_some()
}

impl Claims {
    /// An email address that the issuer marks as unverified counts as absent.
    pub fn get(&self, name: &str) -> Option<&Value> {
        let is_unverified = name == "email"
            && self
                .one("email_verified")
                .is_some_and(|verified| verified != "true");
        find(&self.0, name).filter(|_| !is_unverified)
    }

    /// A claim that is a string.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// A claim that is a number.
    pub fn number(&self, name: &str) -> Option<f64> {
        self.get(name)?.as_f64()
    }

    /// A claim that is a string, a number or a boolean, as text.
    pub fn one(&self, name: &str) -> Option<Cow<'_, str>> {
        scalar(self.get(name)?)
    }

    /// The elements of a claim that is a list, or else its only value.
    pub fn all(&self, name: &str) -> Vec<Cow<'_, str>> {
        match self.get(name) {
            Some(Value::Array(values)) => values.iter().filter_map(scalar).collect(),
            Some(Value::String(scopes)) if matches!(name, "scope" | "scp") => {
                scopes.split(' ').map(Cow::Borrowed).collect()
            }
            value => value.and_then(scalar).into_iter().collect(),
        }
    }

    /// Whether the JWT has the rule's issuer and audience. This runs for every rule before any rate limit, so it allocates nothing.
    pub fn is_addressed_to(&self, rule: &SsoRuleSpec) -> bool {
        let is_audience = |value: &Value| value.as_str() == Some(rule.audience.as_str());
        self.text("iss") == Some(rule.issuer.as_str())
            && match self.get("aud") {
                Some(Value::Array(values)) => values.iter().any(is_audience),
                value => value.is_some_and(is_audience),
            }
    }

    /// Whether the rule accepts these claims.
    pub fn satisfy(&self, rule: &SsoRuleSpec) -> bool {
        self.is_addressed_to(rule) && self.other_client(rule).is_none() && self.unmet(rule).next().is_none()
    }

    /// The rule's conditions that these claims do not meet.
    pub fn unmet<'a>(&'a self, rule: &'a SsoRuleSpec) -> impl Iterator<Item = (&'a String, &'a Vec<String>)> {
        rule.claims.iter().filter(|(name, patterns)| {
            let values = self.all(name);
            !values
                .iter()
                .any(|value| patterns.iter().any(|pattern| is_match(pattern, value)))
        })
    }

    /// For a rule for people, the claim that says that the JWT was issued to another client.
    ///
    /// Issuers add a client to `aud` for other reasons, such as a role that the user has in it. Without this check, any application
    /// that holds the user's access token could sign in (OpenID Connect Core, section 3.1.3.7). A rule with its own condition on
    /// such a claim has chosen its clients.
    pub fn other_client(&self, rule: &SsoRuleSpec) -> Option<&'static str> {
        if !rule.browser || CLIENT_CLAIMS.iter().any(|name| rule.claims.contains_key(*name)) {
            return None;
        }
        let name = CLIENT_CLAIMS
            .into_iter()
            .find(|name| self.get(name).is_some_and(|value| !value.is_null()))?;
        (self.text(name) != Some(rule.audience.as_str())).then_some(name)
    }

    /// The claims as they arrived, by name.
    pub fn entries(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.0.iter()
    }

    /// The name of the person or job, for people to read.
    pub fn display_name(&self) -> String {
        let names = ["email", "preferred_username", "sub"]
            .into_iter()
            .filter_map(|claim| self.text(claim));
        let name = names
            .map(|name| sanitize(name, MAX_NAME))
            .find(|name| !name.is_empty())
            .unwrap_or_default();
        // All jobs of a branch have the same subject. GitHub Actions has `run_id`, and GitLab has `job_id`.
        let run = [("run", "run_id"), ("job", "job_id")]
            .into_iter()
            .find_map(|(kind, claim)| Some((kind, self.one(claim)?)));
        match run {
            Some((kind, id)) => format!("{name} ({kind} {})", sanitize(&id, 40)),
            None => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::Role;

    fn claims(value: Value) -> Claims {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn a_star_matches_any_characters() {
        for (pattern, text, expected) in [
            ("shop", "shop", true),
            ("shop", "shop-2", false),
            ("*@example.org", "a@example.org", true),
            ("*@example.org", "a@example.org.evil", false),
            ("repo:acme/*:ref:*/main", "repo:acme/shop:ref:heads/main", true),
            ("repo:acme/*:ref:*/main", "repo:acme/shop:pull/main", false),
            ("a*a", "a", false),
            ("a**a", "aa", true),
            ("*é*", "café", true),
        ] {
            assert_eq!(is_match(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn conditions_see_lists_nested_claims_and_only_verified_addresses() {
        let accepts = |name: &str, pattern: &str, mut more: Value| {
            let mut rule = SsoRuleSpec::new("https://sso.example", "quorate", Role::Viewer);
            rule.claims
                .insert(name.into(), vec!["other".into(), pattern.into()]);
            more["iss"] = json!("https://sso.example");
            more["aud"] = json!(["account", "quorate"]);
            claims(more).satisfy(&rule)
        };
        assert!(accepts("groups", "shop", json!({"groups": ["blog", "shop"]})));
        assert!(accepts("admin", "true", json!({"admin": true})));
        assert!(accepts("owner_id", "42", json!({"owner_id": 42})));
        assert!(accepts("scope", "chat", json!({"scope": "openid chat"})));
        assert!(accepts(
            "realm_access.roles",
            "ops",
            json!({"realm_access": {"roles": ["ops"]}})
        ));
        assert!(accepts(
            "kubernetes.io.namespace",
            "ci",
            json!({"kubernetes.io": {"namespace": "ci"}})
        ));
        assert!(accepts(
            "https://a.example/roles",
            "ops",
            json!({"https://a.example/roles": "ops"})
        ));
        assert!(accepts("email", "*@a.example", json!({"email": "x@a.example"})));
        assert!(accepts(
            "email",
            "*@a.example",
            json!({"email": "x@a.example", "email_verified": true})
        ));
        for unverified in [json!(false), json!("false")] {
            assert!(!accepts(
                "email",
                "*@a.example",
                json!({"email": "x@a.example", "email_verified": unverified})
            ));
        }
        assert!(!accepts("groups", "shop", json!({"groups": "blog shop"})));
        for empty in [
            json!({}),
            json!({"groups": null}),
            json!({"groups": []}),
            json!({"groups": {}}),
        ] {
            assert!(!accepts("groups", "*", empty));
        }
    }

    #[test]
    fn the_name_is_that_of_the_person_or_the_run() {
        for (given, name) in [
            (
                json!({"sub": "1", "email": "a@b.example", "preferred_username": "al"}),
                "a@b.example",
            ),
            (
                json!({"sub": "1", "email": "a@b.example", "email_verified": false}),
                "1",
            ),
            (
                json!({"sub": "1", "email": "", "preferred_username": "a\u{1b}l"}),
                "a l",
            ),
            (
                json!({"sub": "repo:acme/shop", "run_id": "77"}),
                "repo:acme/shop (run 77)",
            ),
        ] {
            assert_eq!(claims(given).display_name(), name);
        }
    }
}
