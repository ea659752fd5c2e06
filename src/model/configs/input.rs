//! Inputs: the configs and secrets that an agent's spec names, and that its runner is given.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Name, Revision, Timestamp, encoding::named::named};

/// The largest secret, in bytes.
pub const MAX_SECRET_BYTES: usize = 64 * 1024;

/// What happens to a running agent when one of its configs or secrets changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangePolicy {
    /// The file is replaced.
    File,
    /// The file is replaced, and the agent receives SIGHUP.
    Signal,
    /// The replicas are replaced, within the limits of the update policy.
    Restart,
}

/// How a config or a secret is passed to an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Injection {
    /// The name of the config or secret.
    pub name: Name,
    /// The environment variable that receives the value. If absent, the value is written to a file named after the config or
    /// secret in `$QUORATE_CONFIGS` or `$QUORATE_SECRETS`.
    #[serde(default)]
    pub env: Option<String>,
    /// What happens when the value changes. Defaults to `restart` for an environment variable and `file` for a file.
    #[serde(default)]
    pub on_change: Option<ChangePolicy>,
}

named!(Injection, omit & ["env", "on_change"]);

impl Injection {
    /// What a change does.
    pub fn on_change(&self) -> ChangePolicy {
        self.on_change.unwrap_or(match self.env {
            Some(_) => ChangePolicy::Restart,
            None => ChangePolicy::File,
        })
    }
}

/// Names an input.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum InputKey {
    /// A config.
    Config(Name),
    /// A secret.
    Secret(Name),
}

impl fmt::Display for InputKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(name) => write!(f, "config `{name}`"),
            Self::Secret(name) => write!(f, "secret `{name}`"),
        }
    }
}

/// The value of an input, in the clear.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputValue {
    /// The revision that put it.
    pub version: Revision,
    /// The value.
    pub bytes: Bytes,
}

impl fmt::Debug for InputValue {
    /// Not the value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {}", self.version)
    }
}

/// A value that only those can read who have the managers' keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Sealed {
    /// The fingerprint of the CA that the key is kept and replaced with.
    pub key: [u8; 32],
    /// Drawn for this value.
    pub nonce: [u8; 12],
    /// The value under AES-256-GCM, with its tag.
    pub bytes: Bytes,
}

named!(Sealed, omit & []);

impl Sealed {
    /// The size of the authentication tag, which sealing adds to a value.
    pub const TAG_BYTES: usize = 16;
}

/// A secret in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Secret {
    /// Its value.
    pub sealed: Sealed,
    /// Its name.
    pub name: Name,
    /// The revision of the last put; the ETag. Sealing it with another key does not change it.
    pub version: Revision,
    /// Log time of the last put.
    pub updated_at: Timestamp,
    /// The revision at which it got this value, if that was before the last put.
    #[serde(default)]
    pub unchanged_since: Option<Revision>,
}

named!(Secret, omit & ["unchanged_since"]);
