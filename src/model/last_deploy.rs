//! The record from which a deployment tells an agent's overrides from the settings of its file.
//!
//! The managers only store it. The command line writes and reads it, in `project::spec::overrides`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AgentSpec, SpecError, agents::spec::validation::bounded, encoding::named::named};

/// It has room for the digests of a spec with the most variables, labels and list entries.
const MAX_BYTES: usize = 512 << 10;

/// Where an agent's settings came from when it was last deployed. Its keys name settings, such as `replicas` or `env.MODE`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct LastDeploy {
    /// A digest of each value in the spec file or the project file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file: BTreeMap<String, String>,
    /// A digest of each deployed value that is not a default. A setting that differs from it has been updated since.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub deployed: BTreeMap<String, String>,
    /// The settings that came from flags or updates. The value is empty, or the requested JSON if the deployment added to it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, String>,
    /// The flags that affect a deployment other than through a field, such as `dockerfile`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

named!(LastDeploy, omit & ["file", "deployed", "overrides", "options"]);

impl LastDeploy {
    /// Its approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        let maps = [&self.file, &self.deployed, &self.overrides, &self.options];
        let entries = maps.into_iter().flatten();
        entries
            .map(|(key, value)| 2 * size_of::<String>() + key.len() + value.len())
            .sum()
    }
}

impl AgentSpec {
    pub(crate) fn check_last_deploy(&self) -> Result<(), SpecError> {
        let bytes = self.last_deploy.as_deref().map_or(0, LastDeploy::bytes);
        bounded("last_deploy", bytes, MAX_BYTES)
    }

    /// Whether the two differ in nothing but their record of the last deployment.
    pub fn has_settings_of(&self, other: &Self) -> bool {
        let with_own_record = Self {
            last_deploy: self.last_deploy.clone(),
            ..other.clone()
        };
        *self == with_own_record
    }
}
