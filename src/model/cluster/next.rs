//! What only the next version of Quorate knows, so that upgrades to it can be tested; see [`crate::injected_bugs`].
//!
//! A process that does not play the next version treats these as a program does that was built without them.

use serde::{Deserialize, Deserializer, Serialize, de::Error};
use utoipa::ToSchema;

/// The version that they came with.
pub const SINCE: u16 = 6;

/// Whether this process has to treat a field of an answer as unknown, although it was built with it.
pub fn is_unknown(field: &str) -> bool {
    field == "motto" && !plays_next!()
}

/// A field of a spec. Who does not know it passes over it in what other programs wrote, and refuses it in what
/// people write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(transparent)]
pub struct Motto(Option<String>);

impl Motto {
    /// Whether there is none.
    pub fn is_none(&self) -> bool {
        self.0.is_none()
    }
}

impl<'de> Deserialize<'de> for Motto {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if plays_next!() {
            Option::deserialize(from).map(Self)
        } else if from.is_human_readable() {
            Err(D::Error::custom("unknown field `motto`"))
        } else {
            Ok(Self::default())
        }
    }
}

/// What a command holds that an older program can't read at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Newer;

impl<'de> Deserialize<'de> for Newer {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        if plays_next!() {
            Ok(Self)
        } else {
            Err(D::Error::custom("there is no such command"))
        }
    }
}
