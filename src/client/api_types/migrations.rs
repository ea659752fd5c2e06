//! Request and response types for checkpoints, migrations, drains and rebalances.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    AgentId, Checkpoint, Constraints, ContainerId, MigrationCause, MigrationId, MigrationStep, Name,
    OnDeadline, Revision, Timestamp,
};

/// A checkpoint: the saved state of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckpointView {
    /// The replica's ordinal.
    pub replica: u32,
    /// The revision at which the checkpoint was saved. The version of the latest checkpoint is the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The size, in bytes.
    pub bytes: u64,
    /// The SHA-256 of the data, as 64 hexadecimal digits. Empty for a state directory if the manager has not computed it, which it
    /// never does above 2 GiB.
    pub sha256: String,
    /// The epoch under which the checkpoint was written; null if an operator uploaded or restored it.
    #[schema(value_type = Option<u64>)]
    pub epoch: Option<Revision>,
    /// When the checkpoint was saved.
    pub saved_at: Timestamp,
    /// The earlier generation whose last checkpoint this is. Present only if the checkpoint is kept for a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Whether a rollback or a restore has chosen this checkpoint for the replica's next start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// The version of the checkpoint that this one restores. The checkpoint before this one has what the restore replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<u64>,
    /// For a save that a runner sent, the age of its oldest new write when a manager received it, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_millis: Option<u32>,
}

impl CheckpointView {
    /// One of the replica with this ordinal.
    pub fn new(replica: u32, checkpoint: &Checkpoint) -> Self {
        Self {
            replica,
            version: checkpoint.version,
            bytes: checkpoint.blob.bytes,
            sha256: if checkpoint.incremental {
                String::new()
            } else {
                checkpoint.blob.id.to_string()
            },
            epoch: Some(checkpoint.epoch).filter(|epoch| *epoch != 0),
            saved_at: checkpoint.at,
            generation: None,
            restoring: false,
            restored_from: Some(checkpoint.restored_from).filter(|version| *version != 0),
            lag_millis: (checkpoint.incremental && checkpoint.epoch != 0).then_some(checkpoint.lag_millis),
        }
    }
}

/// The progress of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Received {
    /// The number of bytes that this manager has received. Use it as the `offset` of the next part.
    pub received: u64,
    /// The maximum size of the next part, in bytes.
    pub max_part: usize,
}

/// The storage used by checkpoints, bundles and large states of keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobUsage {
    /// The bytes that count against the quota.
    pub bytes: u64,
    /// The quota in bytes, as configured on the responding manager.
    pub quota: u64,
}

/// A request to migrate a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrateRequest {
    /// The replica's ordinal. Defaults to the first replica.
    pub replica: Option<u32>,
    /// The name or id of the target container. Defaults to the best container other than the current one.
    pub to: Option<Name>,
}

/// The response to starting a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MigrationBegun)]
pub struct StartMigrationResponse {
    /// The migration's id.
    pub id: MigrationId,
    /// The revision at which the migration started.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// A migration: the move of one replica to another container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationView {
    /// The migration's id.
    pub id: MigrationId,
    /// The revision of the migration's last step; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The agent's id.
    pub agent: AgentId,
    /// The agent's name.
    pub agent_name: Name,
    /// The replica's ordinal.
    pub replica: u32,
    /// The cause of the migration.
    pub cause: MigrationCause,
    /// The name of the source container, or its id if the container has been removed.
    pub from: String,
    /// The name of the target container, or its id if the container has been removed.
    pub to: String,
    /// The current step. `done`, `undone` and `failed` are final.
    pub step: MigrationStep,
    /// What the migration is waiting for, or its outcome.
    pub reason: String,
    /// Whether the migration is waiting for its new process to accept connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_listening: bool,
    /// When the migration started.
    pub began_at: Timestamp,
    /// When the migration reached its current step.
    pub stepped_at: Timestamp,
    /// The time from stopping the old process until the new one was running, in milliseconds. Null unless the migration is done,
    /// and null if the two processes overlapped.
    pub downtime_millis: Option<u64>,
}

/// The options of a drain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DrainRequest {
    /// The time allowed for the drain, in seconds. By default there is no deadline.
    #[schema(maximum = 4294967295u32)]
    pub deadline_seconds: Option<u32>,
    /// The action to take at the deadline.
    pub on_deadline: OnDeadline,
}

/// A selection of containers by engine, by labels, or by both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ContainerSelection {
    /// The name or id of the engine.
    pub engine: Option<Name>,
    /// A label selector that the containers must match, such as `zone=a`.
    pub selector: Constraints,
}

/// A request to drain several containers at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainManyRequest {
    /// The containers to drain.
    pub containers: ContainerSelection,
    /// The options of the drain.
    #[serde(default)]
    pub drain: DrainRequest,
}

/// The containers affected by a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Selected {
    /// The containers' ids.
    pub containers: Vec<ContainerId>,
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// A request to start a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RebalanceRequest {
    /// The maximum number of replicas to move. 0 stops the rebalance in progress.
    #[schema(default = 10, maximum = 1000)]
    pub max_moves: u32,
}

impl Default for RebalanceRequest {
    fn default() -> Self {
        Self { max_moves: 10 }
    }
}

/// How evenly the load is distributed, and the moves that a rebalance would make.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RebalanceView {
    /// The standard deviation of the load across all containers that accept agents, in percent of a container's capacity. Lower
    /// is more even.
    pub score: f64,
    /// The score after the planned moves.
    pub score_after: f64,
    /// The planned moves, in order.
    pub moves: Vec<PlannedMove>,
    /// Whether a rebalance, or one of its migrations, is in progress.
    pub under_way: bool,
    /// What the plan does, or why it moves nothing, in one sentence.
    #[serde(default)]
    pub summary: String,
    /// The replicas that stay in containers that are fuller than others, beginning with the fullest. At most 100 are listed.
    #[serde(default)]
    pub left: Vec<LeftReplica>,
}

/// A replica that a rebalance does not move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftReplica {
    /// The name of the agent.
    pub agent: Name,
    /// The replica's ordinal.
    pub replica: u32,
    /// The name of its container.
    pub container: String,
    /// Why it stays.
    pub reason: String,
}

/// The response to starting or stopping a rebalance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StartRebalanceResponse {
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The plan at the time of this request, also if it repeats an earlier one. The leader plans again after each wave of moves.
    /// Absent if the request stops a rebalance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<RebalanceView>,
}

/// A move that a rebalance would make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedMove {
    /// The name of the agent.
    pub agent: Name,
    /// The replica's ordinal.
    pub replica: u32,
    /// The name of the source container.
    pub from: String,
    /// The name of the target container.
    pub to: String,
}
