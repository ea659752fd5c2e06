//! Single sign-on: an admin's rules for the JWTs of OpenID Connect issuers.
//!
//! The `oidc` module validates rules, verifies JWTs and matches their claims.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Name, NamePattern, NamespaceName, Revision, Role, encoding::named::named};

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
    /// The lifetime of the token. The default is 12 hours with `browser`, and one hour without.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 2592000)]
    pub token_seconds: Option<u64>,
    /// Whether `quorate login --sso` offers this issuer and client id to people.
    #[serde(default)]
    pub browser: bool,
    /// The scopes that a client requests from the issuer, such as `groups`. A browser adds `openid`, and by default `email` and
    /// `profile`.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub scopes: Vec<String>,
    /// The client secret, for an issuer that requires one from desktop applications. Anyone who can reach the API can read it.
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
