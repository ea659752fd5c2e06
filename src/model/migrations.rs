//! Migrations, which are planned moves of a replica, and the drains and rebalances that start many of them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    ContainerId, Name, PlacementId, ReplicaId, Revision, Timestamp, encoding::named::named,
    primitives::id::typed_id,
};

typed_id!(
    /// A migration's id. Later migrations have higher ids.
    MigrationId,
    "m",
    "a migration"
);

/// How a replica is handed over to another container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Handover {
    /// The new process is started at the cutover.
    #[default]
    Cold,
    /// The new process is started in advance, and blocks in `GET /v1/active` on its local API until the cutover.
    Standby,
}

/// The cause of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationCause {
    /// An operator requested this migration.
    Operator,
    /// The replica's container is being drained.
    Drain,
    /// An operator requested a rebalance.
    Rebalance,
    /// A rollout is replacing the replica. The target may be its current container.
    Update,
    /// The replica was preempted by one with a higher priority.
    Preemption,
    /// The leader is evening out the load by itself.
    AutoRebalance,
    /// The replica's container no longer meets its constraints, its anti-affinity or its `spread`.
    Repair,
    /// The replica returns to its previous container, because it failed after a migration.
    Rollback,
    /// The replica's container was lost or has stopped. The migration is recorded as done when the replica has a new container.
    Failover,
}

impl MigrationCause {
    /// The cluster version that introduced it.
    pub(crate) fn since(self) -> u16 {
        match self {
            Self::AutoRebalance | Self::Repair | Self::Rollback | Self::Failover => 5,
            _ => crate::Versions::FLOOR,
        }
    }
}

/// A container in which a replica failed after it was moved there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedTarget {
    pub container: ContainerId,
    /// Log time of the failure.
    pub at: Timestamp,
}

// The transitions between steps are in `state/migrations/saga.rs`.
/// The current step of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationStep {
    /// Capacity is reserved on the target, which is fetching what the replica needs.
    Prepare,
    /// The source process has been sent its stop signal. It may save a final checkpoint before it exits.
    Freeze,
    /// The cutover has happened, and the target process is starting.
    Verify,
    /// The target process is running, and must keep running for `update.settle_seconds`. The source placement is released.
    Release,
    /// The migration was abandoned while the source process was stopping. The replica restarts on the source once that process
    /// has exited.
    Undo,
    /// The replica has moved.
    Done,
    /// The migration was abandoned before the cutover.
    Undone,
    /// The replica failed to start or crashed after the cutover. A rollback takes it back if that is possible, and
    /// otherwise it recovers as after any crash.
    Failed,
}

impl MigrationStep {
    /// Whether this is a final step.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Done | Self::Undone | Self::Failed)
    }
}

/// The move of one replica from one container to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Migration {
    /// Its id.
    pub id: MigrationId,
    /// Which replica.
    pub replica: ReplicaId,
    /// The name of its agent, which the record may outlive.
    pub agent: Name,
    /// Who wants it.
    pub cause: MigrationCause,
    /// The placement that is left.
    pub source: PlacementId,
    /// Its container.
    pub from: ContainerId,
    /// The placement that takes over.
    pub target: PlacementId,
    /// Its container.
    pub to: ContainerId,
    /// Whether the source goes on until the target runs. Only an `at_least_once` replica may.
    #[serde(default)]
    pub overlaps: bool,
    /// Where it stands.
    pub step: MigrationStep,
    /// Why it was given up.
    pub failure: Option<String>,
    /// Whether the target's container was closed or had given the room away by then. Such a failure says nothing of the agent.
    #[serde(default)]
    pub crowded_out: bool,
    /// The revision at which it began.
    pub began: Revision,
    /// Log time at which it began.
    pub began_at: Timestamp,
    /// Log time of its last step.
    pub stepped_at: Timestamp,
    /// Log time at which the source was told to stop.
    pub frozen_at: Option<Timestamp>,
    /// Log time at which the target was first running. It must then keep running for `update.settle_seconds`.
    #[serde(default)]
    pub running_at: Option<Timestamp>,
    /// The revision of its last change.
    pub version: Revision,
    /// Whether the replica returns to `from` if its new process fails. Once the migration has failed, whether it did.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolls_back: bool,
}

named!(
    Migration,
    omit & [
        "overlaps",
        "failure",
        "crowded_out",
        "frozen_at",
        "running_at",
        "rolls_back"
    ]
);

/// What happens to a drain that misses its deadline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnDeadline {
    /// No more replicas are moved. The container still accepts no new ones.
    #[default]
    Pause,
    /// The remaining replicas are stopped regardless of their disruption budgets, and wait for another container.
    Force,
    /// The drain is cancelled, and the container accepts agents again.
    Abort,
}

/// The state of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// Replicas are being moved to other containers.
    Draining,
    /// The drain missed its deadline and is waiting for an operator.
    Paused,
    /// The container has no replicas left.
    Drained,
}

/// A drain, which moves all replicas out of a container. The container accepts no agents until it is undrained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct Drain {
    /// The state of the drain.
    pub state: DrainState,
    /// What is preventing a replica from moving, or the job that the drain waits for; null if there is neither.
    pub obstacle: Option<String>,
    /// When the drain must be complete; null if there is no deadline.
    pub deadline: Option<Timestamp>,
    /// The action to take at the deadline.
    pub on_deadline: OnDeadline,
    /// Whether the container's runner requested the drain because it is shutting down. Such a drain ends when the next runner
    /// process connects.
    #[serde(default)]
    pub by_runner: bool,
    /// Whether unsaved state directories are given up at the deadline, because an operator, and not a pool, has forced the drain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discards: bool,
    /// When the drain was requested. A job's `drain_seconds` count from this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
}

named!(
    Drain,
    omit & ["obstacle", "deadline", "by_runner", "discards", "started_at"]
);

/// Moves of one rebalance, at most.
pub const MAX_REBALANCE_MOVES: u32 = 1_000;

/// A rebalance that is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Rebalance {
    /// How many more migrations it may begin.
    pub moves_left: u32,
    /// Log time at which it began, or last began a migration.
    pub stepped_at: Timestamp,
}

named!(Rebalance, omit & []);
