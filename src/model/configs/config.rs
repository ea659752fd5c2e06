//! Configs: named, versioned values that agents read and watch; the compare-and-swap register.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::{Name, Revision, Timestamp, encoding::named::named};

/// The largest config value, in bytes.
pub const MAX_CONFIG_BYTES: usize = 256 * 1024;

/// The longest Content-Type that is kept with a value, in bytes.
pub const MAX_CONTENT_TYPE_BYTES: usize = 256;

/// A config with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Config {
    /// The config's name.
    pub name: Name,
    /// The Content-Type it was put with, given back by a read.
    pub content_type: SmolStr,
    /// The value, byte for byte.
    pub value: Bytes,
    /// The revision of the last put; the ETag.
    pub version: Revision,
    /// The revision of the put that created it.
    pub created: Revision,
    /// Log time of the last put.
    pub updated_at: Timestamp,
    /// The revision at which it got this value, if that was before the last put.
    #[serde(default)]
    pub unchanged_since: Option<Revision>,
}

named!(Config, omit & ["unchanged_since"]);
