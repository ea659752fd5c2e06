//! Tokens as they are kept: never the secret, only its hash.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    CallerScope, Labels, Name, NamePattern, Resources, Revision, Scope, SsoIdentity, Timestamp,
    encoding::named::named, primitives::id::typed_id,
};

typed_id!(
    /// An API token's id, which is the public part of the token.
    TokenId,
    "t",
    "a token"
);

typed_id!(
    /// A join token's id, which is the public part of the token.
    JoinTokenId,
    "j",
    "a join token"
);

/// SHA-256 of a token's secret half.
pub type SecretHash = [u8; 32];

/// The role of an API token, which determines its permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Full access, including cluster membership and tokens.
    Admin,
    /// Full access to containers, agents, configs and engines.
    Operator,
    /// Read-only access.
    Viewer,
    /// The permissions of an agent inside its container.
    Agent,
    /// Calls to certain agents through the gateway, and nothing else.
    Caller,
}

/// An API token as it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Token {
    /// The public half.
    pub id: TokenId,
    /// What people call it.
    pub name: Name,
    /// What its holder may do.
    pub role: Role,
    /// The secret half, hashed.
    pub hash: SecretHash,
    /// Log time after which it is refused.
    pub expires_at: Option<Timestamp>,
    /// The revision of its creation.
    pub version: Revision,
    /// What a token with the role `caller` allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Box<CallerScope>>,
    /// The namespaces that it is limited to.
    #[serde(default, skip_serializing_if = "Scope::is_cluster")]
    pub namespaces: Scope,
    /// Whether a viewer may also read the logs of agents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub logs: bool,
    /// The person or job that got it through single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Arc<SsoIdentity>>,
}

named!(
    Token,
    omit & ["expires_at", "scope", "namespaces", "logs", "identity"]
);

/// The kind of node that may join with a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JoinRole {
    /// A container's runner.
    Runner,
    /// An additional manager.
    Manager,
}

/// The restrictions, other than labels, that a join token places on the containers whose runners join with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct JoinBounds {
    /// The allowed names. A runner with an allowed name takes over the container record that was registered or left under that
    /// name.
    #[serde(default)]
    pub name: Option<NamePattern>,
    /// The maximum capacity of the containers. Zero means no limit.
    #[serde(default)]
    pub capacity: Resources,
    /// Whether the runners may add their machine's Docker Engine to the cluster.
    #[serde(default)]
    pub engine: bool,
}

named!(JoinBounds, omit & ["name", "capacity", "engine"]);

/// A join token as it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct JoinToken {
    /// The public half.
    pub id: JoinTokenId,
    /// What may join with it.
    pub role: JoinRole,
    /// The secret half, hashed.
    pub hash: SecretHash,
    /// Log time after which it is refused.
    pub expires_at: Option<Timestamp>,
    /// How often it may still be used; `None` is without limit.
    pub uses_left: Option<u32>,
    /// The labels of containers whose runners join with it.
    #[serde(default)]
    pub labels: Labels,
    /// What else it binds them to.
    #[serde(default)]
    pub bounds: JoinBounds,
    /// The revision of its last change.
    pub version: Revision,
}

named!(JoinToken, omit & ["expires_at", "uses_left", "labels", "bounds"]);
