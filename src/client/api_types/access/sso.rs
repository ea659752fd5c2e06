//! Single sign-on: rules, the issuers for browsers, and sign-ins.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    Name, NamespaceName, Revision, Role, SsoIdentity, SsoRule, SsoRuleSpec, Timestamp, TokenId,
};

/// A rule for single sign-on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoRuleView {
    /// The rule's name.
    pub name: Name,
    /// The JWTs that it accepts, and the access that it gives them.
    pub spec: SsoRuleSpec,
    /// The revision of its last change.
    #[schema(value_type = u64)]
    pub version: Revision,
}

impl From<&SsoRule> for SsoRuleView {
    fn from(rule: &SsoRule) -> Self {
        Self {
            name: rule.name.clone(),
            spec: rule.spec.clone(),
            version: rule.version,
        }
    }
}

/// An issuer and a client id with which people can sign in through a browser.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoProvider {
    /// The issuer's URL.
    pub issuer: String,
    /// The client id.
    pub client_id: String,
    /// The client secret, for an issuer that requires one from desktop applications.
    pub public_client_secret: Option<String>,
    /// The scopes that the rules ask for.
    pub scopes: Vec<String>,
    /// The names of the claims that the rules look at.
    pub claims: Vec<String>,
    /// The root certificate of a private issuer, in PEM.
    pub ca: Option<String>,
}

/// The ways to sign in through a browser.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoProviders {
    /// One entry for each pair of an issuer and a client id.
    pub providers: Vec<SsoProvider>,
}

/// A request to exchange a JWT for an API token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SsoSignInRequest {
    /// An ID token, or the JWT of a CI job, of at most 16 KiB.
    pub jwt: String,
    /// The only rule to consider. By default, the accepting rules with the most privileged role are combined.
    #[serde(default)]
    pub rule: Option<Name>,
}

impl fmt::Debug for SsoSignInRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SsoSignInRequest")
            .field("rule", &self.rule)
            .finish_non_exhaustive()
    }
}

/// The API token of a sign-in.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct NewSsoToken {
    /// The token, `qat_…`. It is shown only in this response.
    pub token: String,
    /// The token's id.
    pub id: TokenId,
    /// The token's name.
    pub name: Name,
    /// The role that it grants.
    pub role: Role,
    /// The namespaces that it is limited to; none if it covers the whole cluster.
    pub namespaces: Vec<NamespaceName>,
    /// Whether a viewer may also read the logs of agents.
    pub logs: bool,
    /// The person or job that signed in.
    pub identity: SsoIdentity,
    /// When the token expires.
    pub expires_at: Timestamp,
}

impl fmt::Debug for NewSsoToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewSsoToken")
            .field("id", &self.id)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}
