//! How far agents are kept apart from their runner and from each other.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::encoding::named::named;

/// What keeps agents apart in a container, as its runner tells it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct Separation {
    /// Each agent has a user of its own: it can't read, signal or trace its runner or other agents.
    #[serde(default)]
    pub own_users: bool,
    /// Agents have none of the privileges that their runner may have, and can't gain any.
    #[serde(default)]
    pub unprivileged: bool,
    /// System calls that no agent needs are refused.
    #[serde(default)]
    pub filtered: bool,
    /// Why it is not more; empty when all of this holds.
    #[serde(default)]
    pub reason: String,
}

named!(
    Separation,
    omit & ["own_users", "unprivileged", "filtered", "reason"]
);

impl Separation {
    /// What holds, in words.
    pub fn words(&self) -> Vec<&'static str> {
        let all = [
            (self.own_users, "own users"),
            (self.unprivileged, "no privileges"),
            (self.filtered, "system calls filtered"),
        ];
        let held = all.into_iter().filter(|(holds, _)| *holds);
        held.map(|(_, words)| words).collect()
    }
}
