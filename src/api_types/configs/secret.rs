//! Secrets, without their values.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    model::{InputKey, Millis, Name, Revision, Secret},
    state::State,
};

/// A secret's metadata. No API call returns its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    /// The secret's name.
    pub name: Name,
    /// The revision of the last write; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// When the secret was last written.
    pub updated_at: Millis,
    /// The agents that reference the secret; at most 10 are listed.
    pub agents: Vec<Name>,
    /// Whether the secret is encrypted with the cluster's latest key.
    pub latest_key: bool,
}

impl SecretView {
    /// A secret with who names it.
    pub fn new(secret: &Secret, state: &State) -> Self {
        let readers = state.readers(&InputKey::Secret(secret.name.clone()));
        Self {
            name: secret.name.clone(),
            version: secret.version,
            updated_at: secret.updated_at,
            agents: readers.take(10).map(|agent| agent.spec.name.clone()).collect(),
            latest_key: state.has_latest_key(secret),
        }
    }
}
