//! The settings that the cluster stores for all its managers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::Revision;

/// The keys of the managers' configuration that are stored in the cluster. A manager's own configuration overrides them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SettingsView {
    /// The revision of the last change, or 0 if there was none; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The value of each stored key, written as for `--set`. A secret value is shown as `(hidden)`.
    pub values: BTreeMap<String, String>,
}

/// Changes some cluster settings together, and keeps the others.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingsRequest {
    /// The keys to store, such as `gateway.domain`, with values of at most 16 KiB, written as for `--set`.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The keys to remove, so that their defaults apply again.
    #[serde(default)]
    pub unset: Vec<String>,
}

impl std::fmt::Debug for SettingsRequest {
    /// Omits the values, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SettingsRequest")
            .field("set", &self.set.keys())
            .field("unset", &self.unset)
            .finish()
    }
}
