//! The settings that the cluster stores for all its managers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Revision, Sealed, encoding::named::named};

/// The setting that says how a runner returns after its certificate has expired: `auto` or `manual`. Apply reads it, so it is not
/// part of a manager's own configuration.
pub const READMIT_SETTING: &str = "runners.readmit";

/// The stored settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ClusterSettings {
    /// The text of each key. `None` stands for a secret value, which is the system secret with the name of the key.
    pub values: BTreeMap<String, Option<String>>,
    /// The revision of the last change, or 0 if there was none.
    pub version: Revision,
}

named!(ClusterSettings, omit & []);

/// A change of one cluster setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingChange {
    /// Removes the stored value.
    Unset,
    /// Stores a value, written as for `--set`.
    Plain(String),
    /// Stores a secret value, sealed under the name of its key.
    Secret(Sealed),
}

/// How a manager's own configuration relates to the cluster's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SettingsReport {
    /// The keys that it sets although the cluster could store them.
    pub local: Vec<String>,
    /// The stored keys to which it gives another value.
    pub overridden: Vec<String>,
    /// Why the manager cannot use some stored settings.
    pub problem: Option<String>,
}

named!(SettingsReport, omit & []);
