//! Tables: compact rows that the manager filters, sorts and pages.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    api_types::{MailboxView, ReplicaView, StateCounts},
    model::{
        AgentId, AgentKind, AgentState, ContainerId, ContainerState, Desired, Drain, Generation,
        HealthStatus, Labels, ManagerId, MigrationId, Name, Resources, Revision, Rollout, Timestamp,
    },
};

/// One page of a table.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TablePage<T> {
    /// The revision at which this page was read. Rows can move between pages when the revision changes.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The number of rows that match all filters.
    pub total: usize,
    /// The number of matching rows before this page, as requested.
    pub offset: usize,
    /// The rows that match all filters except `state`, by state.
    pub counts: StateCounts,
    /// The rows on this page.
    pub items: Vec<T>,
}

/// An agent, without its spec and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgentRow {
    /// The agent's id.
    pub id: AgentId,
    /// The agent's name.
    pub name: Name,
    /// The revision of the agent's last change.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// Whether the agent is a service or a job.
    pub kind: AgentKind,
    /// The state of the replica that most needs attention.
    pub state: AgentState,
    /// Whether all replicas are asleep. The state is then `stopped`, and a message, a call or a timer wakes the agent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sleeping: bool,
    /// The reason for the state, and what to do about it.
    pub reason: String,
    /// The desired state.
    pub desired: Desired,
    /// The number of replicas in the spec.
    pub replicas: u32,
    /// The number of running replicas.
    pub ready: usize,
    /// The number of replicas that are placed with the current spec.
    pub updated: usize,
    /// The generation of the spec.
    #[schema(value_type = u64)]
    pub generation: Generation,
    /// The total number of process restarts in the replicas' current placements.
    pub restarts: u32,
    /// The most recent rollout.
    pub rollout: Option<Rollout>,
    /// The agent's labels.
    pub labels: Labels,
    /// When the agent was deployed.
    pub deployed_at: Timestamp,
}

/// A container, without its host information.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerRow {
    /// The container's id.
    pub id: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The revision of the container's last change.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The container's lifecycle state.
    pub state: ContainerState,
    /// The reason for the state.
    pub reason: String,
    /// When the container entered this state.
    pub since: Timestamp,
    /// The result of the engine's health check.
    pub health: HealthStatus,
    /// Whether the disk of the container's runner is full.
    #[serde(default)]
    pub disk_full: bool,
    /// The name of the container's engine.
    pub engine: Option<Name>,
    /// The name of the pool that created the container.
    pub pool: Option<Name>,
    /// The manager that the runner is connected to; null if there is no session.
    #[schema(value_type = Option<u64>)]
    pub manager: Option<ManagerId>,
    /// The runner's last known address.
    pub address: Option<String>,
    /// For a candidate found by a scan, the fingerprint of its key.
    pub fingerprint: Option<String>,
    /// The container's total capacity.
    pub capacity: Resources,
    /// The resources requested by the replicas in the container.
    pub allocated: Resources,
    /// The number of replicas in the container. A migrating replica counts for its source until the cutover.
    pub replicas: usize,
    /// The number of those replicas that are running.
    pub ready: usize,
    /// The reason why the container is cordoned, which may be empty; null if it is not cordoned.
    pub cordoned: Option<String>,
    /// The status of the container's drain; null if there is none.
    pub drain: Option<Arc<Drain>>,
    /// The container's labels.
    pub labels: BTreeMap<String, String>,
}

/// A replica and its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaRow {
    /// The agent's id.
    pub agent: AgentId,
    /// The agent's name.
    pub agent_name: Name,
    /// The replica's status.
    #[serde(flatten)]
    pub replica: ReplicaView,
    /// The migration that is moving the replica; null if there is none.
    pub migration: Option<MigrationId>,
}

/// A mailbox and its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MailboxRow {
    /// The first state that applies to the mailbox.
    pub state: MailboxState,
    /// The mailbox's status.
    #[serde(flatten)]
    pub mailbox: MailboxView,
}

/// The state of a mailbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MailboxState {
    /// Messages and dead letters use at least 90 % of `max_messages` or `max_bytes`.
    Full,
    /// The mailbox has dead letters.
    DeadLetters,
    /// The mailbox has unacknowledged messages.
    Waiting,
    /// The mailbox has no messages.
    Empty,
}
