//! Checkpoints, migrations, drains and rebalances.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    model::{
        AgentId, Checkpoint, Constraints, ContainerId, Migration, MigrationCause, MigrationId, MigrationStep,
        Millis, Name, OnDeadline, Revision, whole_millis,
    },
    state::State,
};

/// A saved state of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckpointView {
    /// Which replica's.
    pub replica: u32,
    /// The revision that took it. The latest one's is the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// Its size.
    pub bytes: u64,
    /// SHA-256 of its bytes, in 64 hexadecimal digits.
    pub sha256: String,
    /// The epoch that it was written under; null where an operator has put it.
    #[schema(value_type = Option<u64>)]
    pub epoch: Option<Revision>,
    /// When it was taken.
    pub saved_at: Millis,
}

impl CheckpointView {
    /// One of the replica with this ordinal.
    pub fn new(replica: u32, checkpoint: &Checkpoint) -> Self {
        Self {
            replica,
            version: checkpoint.version,
            bytes: checkpoint.blob.bytes,
            sha256: checkpoint.blob.id.to_string(),
            epoch: Some(checkpoint.epoch).filter(|epoch| *epoch != 0),
            saved_at: checkpoint.at,
        }
    }
}

/// How far an upload has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Received {
    /// How many bytes this manager has: the `offset` of the next part.
    pub received: u64,
    /// How large that part may be.
    pub max_part: usize,
}

/// What all checkpoints take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobUsage {
    /// Bytes that count against the quota.
    pub bytes: u64,
    /// The quota, as the answering manager is configured.
    pub quota: u64,
}

/// Moves a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrateRequest {
    /// Which one; the first when absent.
    pub replica: Option<u32>,
    /// The name or id of a container; the best other one when absent.
    pub to: Option<Name>,
}

/// A migration that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationBegun {
    /// Its id.
    pub id: MigrationId,
    /// The revision at which it began.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// The move of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationView {
    /// Its id.
    pub id: MigrationId,
    /// The revision of its last step; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The agent.
    pub agent: AgentId,
    /// Its name.
    pub agent_name: Name,
    /// Which of its replicas.
    pub replica: u32,
    /// Who wants it.
    pub cause: MigrationCause,
    /// The name of the container that it leaves, or its id once that is forgotten.
    pub from: String,
    /// The same of the container that it goes to.
    pub to: String,
    /// Where it stands. Nothing follows `done`, `undone` and `failed`.
    pub step: MigrationStep,
    /// What it waits for, or what became of it.
    pub reason: String,
    /// When it began.
    pub began_at: Millis,
    /// When it came to its step.
    pub stepped_at: Millis,
    /// Milliseconds from the stop of the old process until the new one ran; null unless it is done, and where the two overlapped.
    pub downtime_millis: Option<u64>,
}

impl MigrationView {
    /// With the names of now.
    pub fn new(migration: &Migration, state: &State) -> Self {
        let frozen_at = migration
            .frozen_at
            .filter(|_| migration.step == MigrationStep::Done);
        Self {
            id: migration.id,
            version: migration.version,
            agent: migration.replica.agent,
            agent_name: migration.agent.clone(),
            replica: migration.replica.ordinal,
            cause: migration.cause,
            from: state.container_name(migration.from),
            to: state.container_name(migration.to),
            step: migration.step,
            reason: state.awaited(migration),
            began_at: migration.began_at,
            stepped_at: migration.stepped_at,
            downtime_millis: frozen_at.map(|at| whole_millis(migration.stepped_at.since(at))),
        }
    }
}

/// How containers are drained.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DrainRequest {
    /// How long it may take; as long as it takes when absent.
    #[schema(maximum = 4294967295u32)]
    pub deadline_seconds: Option<u32>,
    /// What happens then.
    pub on_deadline: OnDeadline,
}

/// Some containers: those of an engine, those with some labels, or those of which both holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ContainerSelection {
    /// The name or id of the engine.
    pub engine: Option<Name>,
    /// What they have to match, such as `zone=a`.
    pub selector: Constraints,
}

/// Drains several containers at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainManyRequest {
    /// Which.
    pub containers: ContainerSelection,
    /// How.
    #[serde(default)]
    pub drain: DrainRequest,
}

/// The containers that a change was about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Selected {
    /// Their ids.
    pub containers: Vec<ContainerId>,
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// Begins a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RebalanceRequest {
    /// How many replicas it moves at most. With 0 the one that is under way ends.
    #[schema(default = 10, maximum = 1000)]
    pub max_moves: u32,
}

impl Default for RebalanceRequest {
    fn default() -> Self {
        Self { max_moves: 10 }
    }
}

/// How even the load is, and what a rebalance would do about it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RebalanceView {
    /// The standard deviation of the loads of all containers that take agents, in percent of a container. The smaller the more even.
    pub score: f64,
    /// The same after the moves.
    pub score_after: f64,
    /// The moves, in their order.
    pub moves: Vec<PlannedMove>,
    /// Whether a rebalance is under way, or one of its migrations.
    pub under_way: bool,
}

/// A move that a rebalance would make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedMove {
    /// The name of the agent.
    pub agent: Name,
    /// Which of its replicas.
    pub replica: u32,
    /// The name of the container that it would leave.
    pub from: String,
    /// That of the one that it would go to.
    pub to: String,
}
