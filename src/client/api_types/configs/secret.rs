//! Secrets, without their values.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Name, Revision, Timestamp};

/// A secret's metadata. No API call returns its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    /// The secret's name.
    pub name: Name,
    /// The revision of the last write; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// When the secret was last written.
    pub updated_at: Timestamp,
    /// The agents that reference the secret; at most 10 are listed.
    pub agents: Vec<Name>,
    /// Whether the secret is encrypted with the cluster's latest key.
    pub latest_key: bool,
}
