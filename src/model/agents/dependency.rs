//! The order in which agents start.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Name, encoding::named::named};

/// An agent that must be ready before the replicas of another one are placed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Dependency {
    /// The agent to wait for.
    pub agent: Name,
    /// What to wait for.
    #[serde(default)]
    pub until: Readiness,
}

named!(Dependency, omit & ["until"]);

// Stored in logs and snapshots: add new variants at the end.
/// The condition that a dependency must reach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// A replica has been started.
    #[default]
    Started,
    /// A replica is running, and passes its health check if it has one.
    Healthy,
    /// All replicas have exited with code 0.
    Completed,
}

impl Readiness {
    /// The end of the sentence "waiting for agent X to".
    pub fn verb(self) -> &'static str {
        match self {
            Self::Started => "start",
            Self::Healthy => "become healthy",
            Self::Completed => "complete",
        }
    }
}
