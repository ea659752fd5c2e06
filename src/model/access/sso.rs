//! Single sign-on: an admin's rules for the JWTs of OpenID Connect issuers.
//!
//! The `oidc` module validates rules, verifies JWTs and matches their claims.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Name, NamePattern, NamespaceName, Revision, Role, encoding::named::named};

/// The JWTs that a rule accepts, and the access that it gives them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct SsoRuleSpec {
    /// The issuer's URL, exactly as in the claim `iss`.
    #[schema(max_length = 512)]
    pub issuer: String,
    /// A value that the claim `aud` must have. With `browser`, this is the client id.
    #[schema(min_length = 1, max_length = 512)]
    pub audience: String,
    /// The conditions. Each claim must have one of its values, in which `*` matches any characters. A dot in a claim's name
    /// selects a nested claim.
    #[serde(default)]
    pub claims: BTreeMap<String, Vec<String>>,
    /// The role of the token that a sign-in returns. With `caller`, the gateway accepts the JWT itself, and the API does not.
    pub role: Role,
    /// The namespaces that the token is limited to. Without any, it covers the whole cluster.
    #[serde(default)]
    #[schema(max_items = 32)]
    pub namespaces: Vec<NamespaceName>,
    /// Whether a viewer may also read the logs of agents.
    #[serde(default)]
    pub logs: bool,
    /// The lifetime of the token, or of a browser's session at the gateway. The default is 12 hours with `browser`, and one hour without.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 2592000)]
    pub token_seconds: Option<u64>,
    /// Whether people sign in with this issuer and client id: through `quorate login --sso`, or with the role `caller` at the gateway.
    #[serde(default)]
    pub browser: bool,
    /// The scopes that a client requests from the issuer, such as `groups`. A browser adds `openid`, and by default `email` and
    /// `profile`.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub scopes: Vec<String>,
    /// The client secret, if the issuer requires one. Anyone who can reach the API can read it, unless the role is `caller`.
    #[serde(default)]
    #[schema(max_length = 512)]
    pub public_client_secret: Option<String>,
    /// The agents that a caller may call.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub agents: Vec<NamePattern>,
    /// The claim whose value is the only key that a caller may reach, such as `sub`.
    #[serde(default)]
    #[schema(max_length = 512)]
    pub key_claim: Option<String>,
    /// The requests per second that each caller may make through each manager. The default is that of caller tokens.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 1000000)]
    pub rate: Option<u32>,
    /// The root certificate of a private issuer, in PEM. The system's root certificates are trusted too.
    #[serde(default)]
    #[schema(max_length = 16384)]
    pub ca: Option<String>,
}

named!(
    SsoRuleSpec,
    omit & [
        "namespaces",
        "logs",
        "token_seconds",
        "browser",
        "scopes",
        "public_client_secret",
        "agents",
        "key_claim",
        "rate",
        "ca"
    ]
);

impl SsoRuleSpec {
    /// A rule without conditions, which needs at least one before the API accepts it.
    pub fn new(issuer: impl Into<String>, audience: impl Into<String>, role: Role) -> Self {
        Self {
            issuer: issuer.into(),
            audience: audience.into(),
            claims: BTreeMap::new(),
            role,
            namespaces: Vec::new(),
            logs: false,
            token_seconds: None,
            browser: false,
            scopes: Vec::new(),
            public_client_secret: None,
            agents: Vec::new(),
            key_claim: None,
            rate: None,
            ca: None,
        }
    }

    /// Whether the rule is for callers at the gateway, and not for sign-ins at the API.
    pub fn is_for_callers(&self) -> bool {
        self.role == Role::Caller
    }
}

/// A rule for single sign-on, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SsoRule {
    /// Its name.
    pub name: Name,
    /// Its conditions and the access that it gives.
    pub spec: SsoRuleSpec,
    /// The revision of its last change.
    pub version: Revision,
}

named!(SsoRule, omit & []);

/// The person or job that signed in through an issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct SsoIdentity {
    /// The rules from which the token has its access.
    pub rules: Vec<Name>,
    /// The claim `sub`.
    pub subject: String,
    /// The name for the audit log: an email address or a user name, or else the subject. A CI job's has the id of its run.
    pub name: String,
}

named!(SsoIdentity, omit & []);

/// An issuer's public keys, as a manager last fetched them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IssuerKeys {
    /// The JSON Web Key Set.
    pub jwks: String,
    /// The revision of their last change.
    pub version: Revision,
}

named!(IssuerKeys, omit & []);

/// The fields of an issuer's discovery document (OpenID Connect Discovery 1.0, RFC 8414) that Quorate uses.
#[derive(Debug, Deserialize)]
pub struct IssuerMetadata {
    issuer: String,
    pub jwks_uri: String,
    pub authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    #[serde(default)]
    pub scopes_supported: Vec<String>,
    #[serde(default)]
    pub claims_parameter_supported: bool,
}

impl IssuerMetadata {
    /// The largest response that is read from an issuer.
    pub const MAX_RESPONSE_BYTES: usize = 256 << 10;

    /// The URL of an issuer's OpenID Connect discovery document.
    pub fn location(issuer: &str) -> String {
        format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        )
    }

    /// Parses the discovery document of `issuer`.
    pub fn parse(issuer: &str, json: &[u8]) -> Result<Self, String> {
        use crate::text::sanitize;
        let metadata: Self = serde_json::from_slice(json).map_err(|error| {
            let error = sanitize(&error.to_string(), 200);
            format!("its discovery document is not valid: {error}")
        })?;
        if metadata.issuer != issuer {
            let own = sanitize(&metadata.issuer, 200);
            return Err(format!(
                "its discovery document names the issuer `{own}`, and the rule must have exactly that URL"
            ));
        }
        Ok(metadata)
    }
}

/// Parses the URL of `issuer` or of one of its endpoints. Only an issuer on a loopback address may use plain HTTP.
pub fn issuer_url(issuer: &str, text: &str) -> Result<url::Url, String> {
    let shown = crate::text::sanitize(text, 200);
    let url = url::Url::parse(text).map_err(|error| format!("`{shown}` is not a URL: {error}"))?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let may_be_plain = is_loopback && issuer.starts_with("http://");
    if url.scheme() != "https" && !(url.scheme() == "http" && may_be_plain) {
        return Err(format!(
            "`{shown}` must use https; plain http is only for an issuer on a loopback address"
        ));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL of an issuer must not contain credentials".into());
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loopback_issuer_may_use_plain_http() {
        for (issuer, url, is_accepted) in [
            ("https://a.example", "https://keys.example/jwks", true),
            ("http://127.0.0.1:1", "http://[::1]:2/jwks", true),
            ("http://localhost", "http://localhost/jwks", true),
            ("https://a.example", "http://127.0.0.1/jwks", false),
            ("http://localhost", "http://localhost.example/jwks", false),
            ("https://a.example", "file:///etc/passwd", false),
            ("https://a.example", "https://user:secret@a.example", false),
            ("https://a.example", "/jwks", false),
        ] {
            assert_eq!(issuer_url(issuer, url).is_ok(), is_accepted, "{issuer} {url}");
        }
    }

    #[test]
    fn a_discovery_document_must_name_its_issuer_exactly() {
        let json = br#"{"issuer": "https://a.example/", "jwks_uri": "https://a.example/jwks"}"#;
        assert!(IssuerMetadata::parse("https://a.example/", json).is_ok());
        let error = IssuerMetadata::parse("https://a.example", json).unwrap_err();
        assert!(error.contains("`https://a.example/`"), "{error}");
    }
}
