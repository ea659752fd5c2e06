//! Roll-outs: how one generation of an agent replaces another, and how far that has come.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{AgentSpec, Generation, Millis, Revision, encoding::named::named};

/// What becomes of a roll-out that fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FailurePolicy {
    /// The spec from before the roll-out comes back.
    #[default]
    Revert,
    /// Everything stays as it is until an operator acts.
    Pause,
}

/// How replicas are replaced. Each one is stopped before its successor starts. The same bounds hold for migrations, and
/// `min_healthy` for all that interrupts replicas on purpose, together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct UpdatePolicy {
    /// No healthy replica is stopped while this many are not healthy.
    #[schema(minimum = 1, maximum = 1000)]
    pub max_parallel: u32,
    /// No healthy replica is stopped if fewer than this would be left. It counts for all but one at most.
    #[schema(maximum = 1000)]
    pub min_healthy: u32,
    /// Seconds for which a replica must be running before it counts as healthy.
    #[schema(maximum = 3600)]
    pub settle_seconds: u32,
    /// Seconds without a step, beside the grace of a stop, after which the roll-out has failed.
    #[schema(minimum = 1, maximum = 31536000)]
    pub deadline_seconds: u32,
    /// What happens when it fails.
    pub on_failure: FailurePolicy,
}

named!(UpdatePolicy, omit & ["min_healthy", "on_failure"]);

impl Default for UpdatePolicy {
    fn default() -> Self {
        Self {
            max_parallel: 1,
            min_healthy: 0,
            settle_seconds: 5,
            deadline_seconds: 600,
            on_failure: FailurePolicy::Revert,
        }
    }
}

/// Where a roll-out stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// Replicas are being replaced.
    Rolling,
    /// All were replaced.
    Done,
    /// It failed, and waits for an operator.
    Paused,
    /// It failed, and the spec from before it is coming back.
    Reverting,
    /// It failed, and the spec from before it is back.
    Reverted,
}

impl RolloutState {
    /// Whether replicas are being replaced.
    pub fn is_under_way(self) -> bool {
        matches!(self, Self::Rolling | Self::Reverting)
    }

    /// Whether it has left no replica behind.
    pub fn is_complete(self) -> bool {
        matches!(self, Self::Done | Self::Reverted)
    }
}

/// The replacing of an agent's outdated placements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct Rollout {
    /// Where it stands.
    pub state: RolloutState,
    /// Why it began, or why it failed.
    pub reason: String,
    /// The last generation that all replicas ran. A revert brings its spec back.
    #[schema(value_type = u64)]
    pub from: Generation,
    /// The revision at which it began. Only replicas that were placed later can make it fail.
    #[schema(value_type = u64)]
    pub began: Revision,
    /// Log time of its last step.
    pub stepped_at: Millis,
    /// Why the next replica is left running: its successor could not start. Null if nothing is in the way.
    #[serde(default)]
    pub obstacle: Option<String>,
}

named!(Rollout, omit & ["obstacle"]);

/// A spec that an agent had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PastSpec {
    /// Its generation.
    pub generation: Generation,
    /// The spec.
    pub spec: Arc<AgentSpec>,
    /// Log time at which the next one replaced it.
    pub until: Millis,
    /// Whether it was not known to work then: its roll-out had not finished, or all of its replicas were failing.
    #[serde(default)]
    pub unproven: bool,
}

named!(PastSpec, omit & ["unproven"]);
