//! The features that isolate agents from their runner and from each other.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::encoding::named::named;

/// The isolation features in effect for the agents in a container, as reported by its runner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
#[schema(as = Separation)]
pub struct Isolation {
    /// Whether each agent runs as a separate user, so that it cannot read, signal or trace the runner or other agents.
    #[serde(default)]
    pub own_users: bool,
    /// Whether agents run without any of the runner's privileges, and cannot gain any.
    #[serde(default)]
    pub unprivileged: bool,
    /// Whether system calls that agents do not need are blocked.
    #[serde(default)]
    pub filtered: bool,
    /// The reason why some features are not in effect; empty if all are.
    #[serde(default)]
    pub reason: String,
}

named!(
    Isolation,
    omit & ["own_users", "unprivileged", "filtered", "reason"]
);

impl Isolation {
    /// What holds, in words.
    pub fn words(&self) -> Vec<&'static str> {
        let all = [
            (self.own_users, "separate users"),
            (self.unprivileged, "no privileges"),
            (self.filtered, "system calls filtered"),
        ];
        let held = all.into_iter().filter(|(holds, _)| *holds);
        held.map(|(_, words)| words).collect()
    }
}
