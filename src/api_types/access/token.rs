//! API tokens and join tokens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    JoinRole, JoinToken, JoinTokenId, Labels, Millis, Name, NamePattern, Resources, Revision, Role, Token,
    TokenId,
};

/// Makes an API token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// Its name, unique among tokens.
    pub name: Name,
    /// `admin`, `operator`, `viewer` or `agent`.
    pub role: Role,
    /// Seconds until it is refused; never when absent.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 316_224_000)]
    pub expires_in_seconds: Option<u64>,
}

/// An API token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// Its id, the public half.
    pub id: TokenId,
    /// Its name.
    pub name: Name,
    /// What its holder may do.
    pub role: Role,
    /// When it is refused from.
    pub expires_at: Option<Millis>,
    /// The revision of its creation.
    #[schema(value_type = u64)]
    pub version: Revision,
}

impl From<&Token> for TokenView {
    fn from(token: &Token) -> Self {
        Self {
            id: token.id,
            name: token.name.clone(),
            role: token.role,
            expires_at: token.expires_at,
            version: token.version,
        }
    }
}

/// A new token of either kind. The text is shown this once.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct NewToken {
    /// Its id, the public half.
    pub id: String,
    /// The token as its holder needs it.
    pub token: String,
    /// The revision of its creation.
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

/// Makes a join token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// What may join with it: `runner` or `manager`.
    pub role: JoinRole,
    /// Seconds until it is refused. It is a day when absent, and null is never.
    #[serde(default = "a_day")]
    #[schema(minimum = 1, maximum = 316_224_000)]
    pub expires_in_seconds: Option<u64>,
    /// How often it may be used. It is once when absent, and null is without limit.
    #[serde(default = "once")]
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 4_294_967_295_u64)]
    pub uses: Option<u32>,
    /// Labels of the containers whose runners join with it, which those can't change. Only for the role `runner`.
    #[serde(default)]
    pub labels: Labels,
    /// The names that those runners may have. Who joins with such a token gets the record that was registered under its
    /// name, or left by another runner; without one a name that is taken is made to differ. Only for the role `runner`.
    #[serde(default)]
    pub name: Option<NamePattern>,
    /// What those containers host at most, whatever their runners say; zero of something is no bound. Only for the role
    /// `runner`.
    #[serde(default)]
    pub capacity: Resources,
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
    /// Its id, the public half.
    pub id: JoinTokenId,
    /// What may join with it.
    pub role: JoinRole,
    /// When it is refused from.
    pub expires_at: Option<Millis>,
    /// How often it may still be used; null is without limit.
    pub uses_left: Option<u32>,
    /// The labels of the containers whose runners join with it.
    pub labels: Labels,
    /// The names that those runners may have; null is any that is free.
    pub name: Option<NamePattern>,
    /// What those containers host at most; zero of something is no bound.
    pub capacity: Resources,
    /// The revision of its last change.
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
            version: token.version,
        }
    }
}
