//! The names of keys.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::{
    Name,
    encoding::schema::text_schema,
    hub::{Address, as_text},
};

/// The longest key, in bytes.
pub const MAX_KEY_BYTES: usize = 256;

/// The name of one entity of a keyed agent: any UTF-8 text of 1 to 256 bytes. Escape it before displaying it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(SmolStr);

/// A key that is empty or too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a key must have 1 to {MAX_KEY_BYTES} bytes, but this one has {0}")]
pub struct InvalidKey(usize);

impl Key {
    /// The key's text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Key {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        match text.len() {
            1..=MAX_KEY_BYTES => Ok(Self(text.into())),
            length => Err(InvalidKey(length)),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

as_text!(Key);

text_schema!(
    Key,
    "One entity of a keyed agent: any text of 1 to 256 bytes.",
    r"^[\s\S]+$",
    256
);

/// The owner of a state and of timers, within one agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StateOwner {
    /// The replica with this ordinal.
    Replica(u32),
    /// A key.
    Key(Key),
}

impl StateOwner {
    /// The key, unless the owner is a replica.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Replica(_) => None,
            Self::Key(key) => Some(key),
        }
    }

    /// The address at which the owner receives messages.
    pub fn address(&self, agent: &Name) -> Address {
        match self {
            Self::Replica(ordinal) => Address::Replica(agent.clone(), *ordinal),
            Self::Key(key) => Address::Key(agent.clone(), key.clone()),
        }
    }
}
