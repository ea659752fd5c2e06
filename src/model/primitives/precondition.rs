//! Preconditions for conditional writes.

use serde::{Deserialize, Serialize};

use crate::Revision;

/// A condition that an object must meet for a write to take effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The write is unconditional.
    #[default]
    Any,
    /// The object exists (`If-Match: *`).
    Exists,
    /// The object is at one of these versions (`If-Match: "7", "9"`).
    Version(Vec<Revision>),
    /// The object does not exist (`If-None-Match: *`).
    Absent,
    /// The agent's spec has this generation. The API sets it for a change that it has judged, and judges again if it fails, so that
    /// rejection is not stored for an idempotency key. It needs cluster version 5.
    Generation(u64),
}

impl Precondition {
    /// Whether it holds of an object at this version, or of none.
    pub fn holds(&self, current: Option<Revision>) -> bool {
        match self {
            Self::Any => true,
            Self::Exists => current.is_some(),
            Self::Version(versions) => current.is_some_and(|current| versions.contains(&current)),
            Self::Absent => current.is_none(),
            // A version says nothing about it, so the commands of agents check it themselves.
            Self::Generation(_) => false,
        }
    }
}
