//! Single sign-on: an admin's rules for the JWTs of OpenID Connect issuers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Name, NamePattern, NamespaceName, Revision, Role, encoding::named::named};

/// The JWTs that a rule accepts, and the access that it gives them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct SsoRuleSpec {
    /// The issuer's URL, exactly as in the claim `iss`.
    pub issuer: String,
    /// A value that the claim `aud` must have. For `quorate login --sso`, this is the client id.
    pub audience: String,
    /// The conditions, at least one. Each claim must have one of its values, in which `*` matches any characters.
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
    /// The agents that a caller may call.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub agents: Vec<NamePattern>,
    /// The claim whose value is the only key that a caller may reach, such as `sub`.
    #[serde(default)]
    pub key_claim: Option<String>,
}

named!(SsoRuleSpec, omit & ["namespaces", "logs", "agents", "key_claim"]);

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
    /// The rule that accepted the JWT.
    pub rule: Name,
    /// The claim `sub`.
    pub subject: String,
    /// The name for the audit log: an email address or a user name, or else the subject.
    pub name: String,
}

named!(SsoIdentity, omit & []);

/// An issuer's public keys, as a manager last fetched them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IssuerKeys {
    /// The JSON Web Key Set.
    pub jwks: String,
}

named!(IssuerKeys, omit & []);
