//! The state of a key or a replica: one JSON value.

use std::sync::Arc;

use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

use super::require;
use crate::{
    Blob,
    hub::{HubError, HubErrorKind, rules::is_readable_everywhere},
};

/// The largest state, in bytes of JSON.
pub const MAX_STATE_BYTES: usize = 1 << 20;

/// A larger state is stored as a blob before its commit is proposed.
pub const MAX_LOGGED_STATE_BYTES: usize = 128 << 10;

/// The position of a state in a pack, which is a blob of concatenated states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The offset of the first byte.
    pub offset: u32,
    /// The length, in bytes.
    pub bytes: u32,
    /// The CRC-32 of these bytes, so that they can be verified without reading the whole pack.
    pub crc: u32,
}

impl Extent {
    /// The extent of `state` at `offset`. Both are far below 4 GiB.
    pub fn of(state: &[u8], offset: usize) -> Self {
        Self {
            offset: offset as u32,
            bytes: state.len() as u32,
            crc: crc32fast::hash(state),
        }
    }
}

/// A state's JSON, or the place where it is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateValue {
    /// There is no state. Clients see `null`.
    #[default]
    Null,
    /// JSON on one line.
    Inline(Arc<str>),
    /// A part of a pack. Only managers see this form.
    Packed(Blob, Extent),
}

impl StateValue {
    /// Takes a client's JSON. Call [`Self::check`] before storing it.
    pub fn from_json(json: &RawValue) -> Self {
        match json.get() {
            "null" => Self::Null,
            text => Self::Inline(one_line(text)),
        }
    }

    /// The JSON for a client; `None` for a packed state, which has to be loaded first.
    pub fn to_json(&self) -> Option<Box<RawValue>> {
        match self {
            Self::Null => Some(RawValue::NULL.to_owned()),
            Self::Inline(json) => RawValue::from_string(json.to_string()).ok(),
            Self::Packed(..) => None,
        }
    }

    /// The size of the JSON, wherever it is stored.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Null => 0,
            Self::Inline(json) => json.len() as u64,
            Self::Packed(_, extent) => extent.bytes.into(),
        }
    }

    /// Validates a state that comes from a client or a runner.
    ///
    /// # Errors
    /// `TooLarge` or `Invalid`.
    pub fn check(&self) -> Result<(), HubError> {
        match self {
            Self::Null => Ok(()),
            Self::Inline(json) if json.len() > MAX_STATE_BYTES => Err(HubErrorKind::TooLarge.because(format!(
                "the state has {} bytes, but the limit is {MAX_STATE_BYTES}: split it across keys, or store the data elsewhere",
                json.len()
            ))),
            Self::Inline(json) => require(
                is_json_line(json),
                "`state` must be JSON with at most 100 levels of nesting and 400 consecutive digits in a number",
            ),
            Self::Packed(..) => require(false, "`state` must be JSON"),
        }
    }
}

/// A line break in JSON can only be white space, so this does not change the value.
pub(super) fn one_line(json: &str) -> Arc<str> {
    json.replace(['\n', '\r'], " ").into()
}

pub(super) fn is_json_line(text: &str) -> bool {
    !text.contains(['\n', '\r'])
        && is_readable_everywhere(text.as_bytes())
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// A state with its version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionedState {
    /// 0 before the first commit. Each commit sets a greater version that the cluster has never used.
    pub version: u64,
    /// The state.
    pub value: StateValue,
}
