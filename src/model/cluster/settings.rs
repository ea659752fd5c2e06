//! The settings that the cluster stores for all its managers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Revision, Sealed, encoding::named::named};

/// The setting that says how a runner returns after its certificate has expired: `auto` or `manual`. Apply reads it, so it is not
/// part of a manager's own configuration.
pub const READMIT_SETTING: &str = "runners.readmit";

/// The setting that lists what a restored cluster leaves alone, because the original may still be using it. A restore writes it,
/// and an admin removes it. It is not part of a manager's own configuration.
pub const SUSPENDED_SETTING: &str = "restore.suspended";

/// The next step for everything that is suspended.
pub const TO_RESUME: &str = "if this cluster has replaced the original for good, run `quorate cluster settings --unset restore.suspended`";

/// Something outside the cluster that a restored copy would share with its original.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspended {
    /// The bucket and `backups.dir`.
    Backups,
    /// The account and the rate limits at the ACME server.
    Acme,
    /// The streams, from which the original would deliver this cluster's messages.
    JetStream,
    /// The containers on Docker Engines. A pool removes those that it does not know.
    Engines,
}

impl Suspended {
    pub const ALL: [Self; 4] = [Self::Backups, Self::Acme, Self::JetStream, Self::Engines];

    /// Its word in the comma-separated value of [`SUSPENDED_SETTING`].
    pub fn word(self) -> &'static str {
        match self {
            Self::Backups => "backups",
            Self::Acme => "acme",
            Self::JetStream => "jetstream",
            Self::Engines => "engines",
        }
    }
}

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

impl ClusterSettings {
    /// The value of [`SUSPENDED_SETTING`].
    pub fn suspended(&self) -> Option<&str> {
        self.values.get(SUSPENDED_SETTING)?.as_deref()
    }

    pub fn suspends(&self, what: Suspended) -> bool {
        let mut words = self.suspended().unwrap_or_default().split(',');
        words.any(|word| word == what.word())
    }
}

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
