//! API tokens and join tokens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    CallerScope, JoinRole, JoinToken, JoinTokenId, Labels, Name, NamePattern, NamespaceName, Resources,
    Revision, Role, SsoIdentity, Timestamp, Token, TokenId,
};

// Released programs construct this type, so new fields go into `ScopedTokenRequest`.
/// A request to create an API token for the whole cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// The token's name, which must be unique among tokens.
    pub name: Name,
    /// `admin`, `operator`, `viewer` or `agent`.
    pub role: Role,
    /// Seconds until the token expires. By default it never expires.
    #[serde(default)]
    pub expires_in_seconds: Option<u64>,
}

/// A request to create an API token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TokenRequest)]
pub struct ScopedTokenRequest {
    /// The token's name, which must be unique among tokens.
    pub name: Name,
    /// `admin`, `operator`, `viewer` or `agent`. `POST /api/v1/gateway/tokens` creates caller tokens.
    pub role: Role,
    /// Seconds until the token expires. By default it never expires.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 316_224_000)]
    pub expires_in_seconds: Option<u64>,
    /// Limits an `operator` or a `viewer` to these namespaces. By default the token covers the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 32)]
    pub namespaces: Vec<NamespaceName>,
    /// Lets a `viewer` read the logs of agents. Operators and admins always can.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub logs: bool,
}

/// An API token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// The token's id, which is its public part.
    pub id: TokenId,
    /// The token's name.
    pub name: Name,
    /// The role that the token grants.
    pub role: Role,
    /// What a token with the role `caller` allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<CallerScope>,
    /// The namespaces that the token is limited to; empty for the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<NamespaceName>,
    /// Whether a viewer may also read the logs of agents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub logs: bool,
    /// The person or job that got the token through single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<SsoIdentity>,

    /// When the token expires; null if never.
    pub expires_at: Option<Timestamp>,
    /// The revision at which the token was created.
    #[schema(value_type = u64)]
    pub version: Revision,
}

impl From<&Token> for TokenView {
    fn from(token: &Token) -> Self {
        Self {
            id: token.id,
            name: token.name.clone(),
            role: token.role,
            scope: token.scope.as_deref().cloned(),
            namespaces: token.namespaces.namespaces().to_vec(),
            logs: token.logs,
            identity: token.identity.as_deref().cloned(),
            expires_at: token.expires_at,
            version: token.version,
        }
    }
}

/// A newly created API token or join token. The full token is shown only once.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct NewToken {
    /// The token's id, which is its public part.
    pub id: String,
    /// The full token, including its secret.
    pub token: String,
    /// The revision at which the token was created.
    #[schema(value_type = u64)]
    pub version: Revision,
}

impl std::fmt::Debug for NewToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewToken")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// A request to create a join token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// The kind of node that may join with the token: `runner` or `manager`.
    pub role: JoinRole,
    /// Seconds until the token expires. Defaults to one day; null means never.
    #[serde(default = "a_day")]
    #[schema(minimum = 1, maximum = 316_224_000)]
    pub expires_in_seconds: Option<u64>,
    /// The number of times that the token may be used. Defaults to 1; null means unlimited.
    #[serde(default = "once")]
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 4_294_967_295_u64)]
    pub uses: Option<u32>,
    /// Labels for the containers whose runners join with the token. Runners cannot override them. Only for the role `runner`.
    #[serde(default)]
    pub labels: Labels,
    /// The names that those runners may use. With this set, a joining runner takes over the container record that was registered
    /// under its name or left by another runner. Without it, a name that is already taken is altered to be unique. Only for the
    /// role `runner`.
    #[serde(default)]
    pub name: Option<NamePattern>,
    /// The maximum capacity of those containers, regardless of what their runners report. Zero means no limit. Only for the role
    /// `runner`.
    #[serde(default)]
    pub capacity: Resources,
    /// Whether those runners may add their machine's Docker Engine, which they name in `engine.socket`. Only for the role `runner`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub engine: bool,
}

fn a_day() -> Option<u64> {
    Some(24 * 3600)
}

fn once() -> Option<u32> {
    Some(1)
}

/// A join token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenView {
    /// The token's id, which is its public part.
    pub id: JoinTokenId,
    /// The kind of node that may join with the token.
    pub role: JoinRole,
    /// When the token expires; null if never.
    pub expires_at: Option<Timestamp>,
    /// The number of remaining uses; null means unlimited.
    pub uses_left: Option<u32>,
    /// The labels for the containers whose runners join with the token.
    pub labels: Labels,
    /// The names that those runners may use; null allows any unused name.
    pub name: Option<NamePattern>,
    /// The maximum capacity of those containers. Zero means no limit.
    pub capacity: Resources,
    /// Whether those runners may add their machine's Docker Engine.
    #[serde(default)]
    pub engine: bool,
    /// The revision of the token's last change.
    #[schema(value_type = u64)]
    pub version: Revision,
}

impl From<&JoinToken> for JoinTokenView {
    fn from(token: &JoinToken) -> Self {
        Self {
            id: token.id,
            role: token.role,
            expires_at: token.expires_at,
            uses_left: token.uses_left,
            labels: token.labels.clone(),
            name: token.bounds.name.clone(),
            capacity: token.bounds.capacity,
            engine: token.bounds.engine,
            version: token.version,
        }
    }
}
