//! Roll-outs: how one generation of an agent replaces another, and how far that has come.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AgentSpec, Generation, Revision, Timestamp, encoding::named::named};

/// What happens when a rollout fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FailurePolicy {
    /// The previous spec is restored.
    #[default]
    Revert,
    /// The rollout pauses until an operator acts.
    Pause,
}

/// How replicas are replaced during a rollout. Each replica is stopped before its replacement starts. The same limits apply to
/// migrations, and `min_healthy` is shared by all voluntary disruptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct UpdatePolicy {
    /// No healthy replica is stopped while this many replicas are unhealthy.
    #[schema(minimum = 1, maximum = 1000)]
    pub max_parallel: u32,
    /// No healthy replica is stopped if fewer than this many would remain. The effective value is at most the number of replicas
    /// minus one.
    #[schema(maximum = 1000)]
    pub min_healthy: u32,
    /// The time for which a replica must be running before it counts as healthy, in seconds.
    #[schema(maximum = 3600)]
    pub settle_seconds: u32,
    /// The time without progress after which the rollout fails, in seconds. The stop grace period is added to it.
    #[schema(minimum = 1, maximum = 31536000)]
    pub deadline_seconds: u32,
    /// What happens when the rollout fails.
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

/// The state of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// Replicas are being replaced.
    Rolling,
    /// All replicas were replaced.
    Done,
    /// The rollout failed and is waiting for an operator.
    Paused,
    /// The rollout failed, and the previous spec is being restored.
    Reverting,
    /// The rollout failed, and the previous spec has been restored.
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

/// A rollout, which replaces an agent's outdated replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct Rollout {
    /// The state of the rollout.
    pub state: RolloutState,
    /// The reason why the rollout started or failed.
    pub reason: String,
    /// The last generation that all replicas ran. A revert restores its spec.
    #[schema(value_type = u64)]
    pub from: Generation,
    /// The revision at which the rollout started. Only replicas placed after it can fail the rollout.
    #[schema(value_type = u64)]
    pub began: Revision,
    /// When the rollout last made progress.
    pub stepped_at: Timestamp,
    /// The reason why the next replica is left running: its replacement would not be able to start. Null if the rollout is not
    /// blocked.
    #[serde(default)]
    pub obstacle: Option<String>,
    /// For a rollout that is `done`, the end of its probation. Until then, a replica that crashes repeatedly still fails the
    /// rollout. Null if there is no probation.
    #[serde(default)]
    pub probation_until: Option<Timestamp>,
}

named!(Rollout, omit & ["obstacle", "probation_until"]);

/// A spec that an agent had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PastSpec {
    /// Its generation.
    pub generation: Generation,
    /// The spec.
    pub spec: Arc<AgentSpec>,
    /// Log time at which the next one replaced it.
    pub until: Timestamp,
    /// Whether it was not known to work then: its roll-out had not finished, or all of its replicas were failing.
    #[serde(default)]
    pub unproven: bool,
}

named!(PastSpec, omit & ["unproven"]);
