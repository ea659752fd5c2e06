//! Tells OAuth clients where to get a JWT: the metadata of a protected resource (RFC 9728).
//!
//! The metadata depends on the name in the URL and on the patterns of the rules. It is the same whether or not an agent has that
//! name. The exception is a public agent, which needs no JWT and may publish metadata of its own.

use axum::{
    Json,
    extract::Request,
    http::{Method, header},
    response::{IntoResponse, Response},
};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};

use super::caller::covers;
use crate::{
    gateway::site::Site,
    model::{Name, SsoRuleSpec},
    state::State,
};

const WELL_KNOWN: &str = "/.well-known/oauth-protected-resource";

/// The characters of a path that cannot be in a quoted string.
const UNQUOTABLE: &AsciiSet = &CONTROLS.add(b'"').add(b'\\');

/// The rules for an agent of this name.
fn rules_for<'a>(state: &'a State, name: &str) -> Vec<&'a SsoRuleSpec> {
    let is_public = state
        .exposed_agent(name)
        .is_some_and(|agent| state.is_public(&agent.spec));
    let Some(name) = name.parse::<Name>().ok().filter(|_| !is_public) else {
        return Vec::new();
    };
    let rules = state.sso_rules().map(|rule| &rule.spec);
    rules.filter(|rule| covers(rule, &name)).collect()
}

fn has_audience(rule: &SsoRuleSpec, url: &str) -> bool {
    rule.audience.trim_end_matches('/') == url.trim_end_matches('/')
}

/// The URL of the metadata for a request's path, if there is any. It can be put between quotes.
pub(super) fn metadata_url(state: &State, site: &Site, path: &str) -> Option<String> {
    if rules_for(state, site.agent.as_deref()?).is_empty() {
        return None;
    }
    let path = utf8_percent_encode(if path == "/" { "" } else { path }, UNQUOTABLE);
    Some(format!("{}{WELL_KNOWN}{path}", site.origin()))
}

/// Answers a request for metadata, if a rule covers the resource.
pub(in crate::gateway) fn metadata(state: &State, site: &Site, request: &Request) -> Option<Response> {
    let path = request.uri().path().strip_prefix(WELL_KNOWN)?;
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if !is_read || !(path.is_empty() || path.starts_with('/')) {
        return None;
    }
    let origin = site.origin();
    let name = if site.has_prefix {
        path.split('/').nth(1)
    } else {
        site.agent.as_deref()
    };
    let rules: Vec<&SsoRuleSpec> = match name {
        Some(name) => rules_for(state, name),
        None => state
            .sso_rules()
            .map(|rule| &rule.spec)
            .filter(|rule| rule.is_for_callers() && has_audience(rule, &origin))
            .collect(),
    };
    let document = describe(rules, &origin, path)?;
    Some(([(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(document)).into_response())
}

/// A client requests a JWT for `resource`, and an issuer that supports RFC 8707 makes that its audience. Clients accept only the
/// URL that they call, or its origin. So the resource is the one of those two that a rule has as its audience.
fn describe(mut rules: Vec<&SsoRuleSpec>, origin: &str, path: &str) -> Option<Value> {
    let url = format!("{origin}{path}");
    let audience = [url.as_str(), origin].into_iter().find_map(|resource| {
        let rule = rules.iter().find(|rule| has_audience(rule, resource))?;
        Some(rule.audience.clone())
    });
    if let Some(audience) = &audience {
        rules.retain(|rule| rule.audience == *audience);
    }
    // Clients use the first issuer, and a rule that binds a key gives no access to an MCP server.
    rules.sort_by_key(|rule| rule.key_claim.is_some());
    let first: &SsoRuleSpec = rules.first().copied()?;
    let issuers = distinct(rules.iter().map(|rule| &rule.issuer));
    let of_first_issuer = rules.iter().filter(|rule| rule.issuer == first.issuer);
    let scopes = distinct(of_first_issuer.flat_map(|rule| rule.scopes.iter()));
    let resource = audience.unwrap_or(url);
    let mut document = json!({
        "resource": resource,
        "authorization_servers": issuers,
        "bearer_methods_supported": ["header"],
    });
    if !scopes.is_empty() {
        document["scopes_supported"] = json!(scopes);
    }
    Some(document)
}

fn distinct<'a>(values: impl Iterator<Item = &'a String>) -> Vec<&'a String> {
    let mut kept = Vec::new();
    for value in values {
        if !kept.contains(&value) {
            kept.push(value);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Role;

    #[test]
    fn the_resource_is_the_url_or_the_origin_that_a_rule_has_as_its_audience() {
        let rules = [
            SsoRuleSpec::new("https://a.example", "api://tools", Role::Caller),
            SsoRuleSpec::new("https://b.example", "https://gw.example/", Role::Caller),
            SsoRuleSpec::new("https://c.example", "https://gw.example/tools/mcp", Role::Caller),
        ];
        for (count, resource, issuer) in [
            (1, "https://gw.example/tools/mcp", "https://a.example"),
            (2, "https://gw.example/", "https://b.example"),
            (3, "https://gw.example/tools/mcp", "https://c.example"),
        ] {
            let document = describe(
                rules[..count].iter().collect(),
                "https://gw.example",
                "/tools/mcp",
            )
            .unwrap();
            assert_eq!(document["resource"], resource);
            assert_eq!(document["authorization_servers"], json!([issuer]));
        }
        assert_eq!(describe(Vec::new(), "https://gw.example", ""), None);
    }
}
