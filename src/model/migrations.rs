//! Migrations, which move a replica on purpose, and what causes many of them: drains and rebalances.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    ContainerId, Millis, Name, PlacementId, ReplicaId, Revision, encoding::named::named,
    primitives::id::typed_id,
};

typed_id!(
    /// A migration's id. Later ones have greater numbers.
    MigrationId, "m", "a migration"
);

/// How a replica is handed over to another container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Handover {
    /// The new process is started at the cutover.
    #[default]
    Cold,
    /// The new process is started before, and waits in `GET /v1/active` of its local API until the cutover.
    Standby,
}

/// Who wants a replica moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationCause {
    /// An operator has asked for this very move.
    Operator,
    /// Its container is drained.
    Drain,
    /// The cluster is rebalanced.
    Rebalance,
    /// A roll-out replaces it. Its target may be the container that it is in.
    Update,
    /// A more important replica has got its room.
    Preemption,
}

/// Where a migration stands. `state/migrations/saga.rs` says what leads from one step to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationStep {
    /// The target has room reserved, and fetches what the replica needs.
    Prepare,
    /// The source's process has its stop signal. It may save a last checkpoint, and ends.
    Freeze,
    /// The cutover is made, and the target's process starts.
    Verify,
    /// The target runs, and the source is given up.
    Release,
    /// It was given up while the source stopped. The replica starts there again once that has ended.
    Undo,
    /// The replica has moved.
    Done,
    /// It was given up before the cutover.
    Undone,
    /// The replica did not get to run after the cutover. It goes on as after any crash, from its checkpoint.
    Failed,
}

impl MigrationStep {
    /// Whether nothing follows it.
    pub fn is_over(self) -> bool {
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
    pub began_at: Millis,
    /// Log time of its last step.
    pub stepped_at: Millis,
    /// Log time at which the source was told to stop.
    pub frozen_at: Option<Millis>,
    /// The revision of its last change.
    pub version: Revision,
}

named!(
    Migration,
    omit & ["overlaps", "failure", "crowded_out", "frozen_at"]
);

/// What becomes of a drain that is not done at its deadline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnDeadline {
    /// No more replicas are moved. The container takes no new ones.
    #[default]
    Pause,
    /// The replicas that are left are stopped, whatever their budgets say, and wait for another container.
    Force,
    /// The drain ends, and the container takes agents again.
    Abort,
}

/// Where a drain stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// Replicas are moved away.
    Draining,
    /// Its deadline has passed, and it waits for an operator.
    Paused,
    /// No replica is left.
    Drained,
}

/// The emptying of a container. It takes no agents until it is undrained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct Drain {
    /// Where it stands.
    pub state: DrainState,
    /// What keeps a replica from moving; null while nothing does.
    pub obstacle: Option<String>,
    /// When it is to be done; null for no such bound.
    pub deadline: Option<Millis>,
    /// What happens then.
    pub on_deadline: OnDeadline,
    /// Whether the container's runner has asked for it, because it is to end. The next runner ends such a drain.
    #[serde(default)]
    pub by_runner: bool,
}

named!(Drain, omit & ["obstacle", "deadline", "by_runner"]);

/// Moves of one rebalance, at most.
pub const MAX_REBALANCE_MOVES: u32 = 1_000;

/// A rebalance that is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Rebalance {
    /// How many more migrations it may begin.
    pub moves_left: u32,
    /// Log time at which it began, or last began a migration.
    pub stepped_at: Millis,
}

named!(Rebalance, omit & []);
