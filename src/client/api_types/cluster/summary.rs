//! The cluster summary: counts by state, and the problems that need an operator's attention.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    api_types::HubStats,
    model::{ObjectKind, Resources, Revision, Timestamp},
};

/// The number of objects in each state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StateCounts {
    /// The number of objects in all states.
    pub total: usize,
    /// The number of objects by state. Every state is present, even with a count of zero.
    pub states: BTreeMap<String, usize>,
}

/// A summary of the cluster. Its size does not depend on the number of objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSummary {
    /// The revision at which the summary was read.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// Containers by state.
    pub containers: StateCounts,
    /// Agents by state. An agent has the state of the replica that most needs attention.
    pub agents: StateCounts,
    /// Replicas by state.
    pub replicas: StateCounts,
    /// Engines by state.
    pub engines: StateCounts,
    /// Pools by state.
    pub pools: StateCounts,
    /// The total capacity of the ready and suspect containers. The cores and memory of a machine count once.
    pub capacity: Resources,
    /// The resources requested by the replicas in those containers.
    pub allocated: Resources,
    /// The agents with a rollout in progress.
    pub rollouts: InProgress,
    /// The replicas that are being migrated.
    pub migrations: InProgress,
    /// The containers that are being drained, including those whose drain is paused.
    pub drains: InProgress,
    /// Whether a rebalance is in progress.
    pub rebalancing: bool,
    /// The totals of the hub.
    pub hub: HubStats,
    /// The problems that need attention.
    pub attention: Attention,
}

/// The operations of one kind that are in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InProgress {
    /// The number of operations.
    pub total: usize,
    /// The names of the objects of up to 10 of them.
    pub names: Vec<String>,
}

/// The problems that need an operator's attention. The health of the managers is in `/api/v1/cluster/health`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attention {
    /// The number of problems, including those that are not listed.
    pub total: usize,
    /// The number of critical problems.
    pub critical: usize,
    /// The number of warnings.
    pub warning: usize,
    /// The number of informational items.
    pub info: usize,
    /// The number of problems by type. Types that do not occur are omitted.
    pub problems: BTreeMap<String, usize>,
    /// Up to `per_problem` problems of each type, worst first.
    pub items: Vec<AttentionItem>,
}

/// One problem of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttentionItem {
    /// The severity, which follows from the type of problem.
    pub severity: Severity,
    /// The type of problem.
    pub problem: AttentionType,
    /// The kind of object.
    pub kind: ObjectKind,
    /// The object's name, or the address of a mailbox, or the id of an emergency stop. Null if there is no such object.
    pub name: Option<String>,
    /// A human-readable reason.
    pub reason: String,
    /// When the problem began; null if that is not recorded.
    pub since: Option<Timestamp>,
}

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Work or data is affected now.
    Critical,
    /// Work is delayed or at risk.
    Warning,
    /// Nothing is failing, but an operator may have to act.
    Info,
}

// The order of the variants is the order of the attention list.
/// A type of problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AttentionType {
    /// The circuit breaker is open.
    BreakerOpen,
    /// No manager has an intact copy of a checkpoint, a bundle or a message's payload.
    DataLost,
    /// The hub is so full that it accepts messages only for nearly empty mailboxes.
    HubFull,
    /// A container is lost.
    ContainerLost,
    /// A second runner has presented the key of a container's runner.
    ContainerCloned,
    /// A replica's state directory cannot be saved.
    StateNotSaved,
    /// A replica crashed in every container in which it was tried.
    AgentCrashLoop,
    /// A replica failed and will not be restarted.
    AgentFailed,
    /// A service has lacked a replica for `api.health_grace`.
    ReplicasMissing,
    /// The last run of a scheduled job failed, or its outcome is unknown.
    ScheduleFailing,
    /// The runs of a scheduled job are skipped or replaced, or cannot start.
    ScheduleMissingRuns,
    /// A rollout failed, and is paused or being reverted.
    RolloutFailed,
    /// A mailbox has reached 90 % of one of its limits.
    MailboxFull,
    /// A host of the gateway has no valid certificate, and the last order failed.
    CertificateFailed,
    /// An emergency stop is active.
    EmergencyStop,
    /// A certificate of the gateway is still valid, but its renewal failed.
    CertificateRenewalFailed,
    /// A scheduled backup failed, is overdue or is incomplete, or old backups cannot be deleted.
    BackupFailing,
    /// An engine does not respond.
    EngineUnreachable,
    /// A pool's most recent container did not become ready.
    PoolFailing,
    /// A replica started in the last hour from a save that may lack its last writes.
    StateWentBack,
    /// A replica has been waiting for a container for a long time.
    AgentUnschedulable,
    /// A replica's process was restarted in the last hour.
    AgentRestarted,
    /// A rollout cannot replace its next replica.
    RolloutStalled,
    /// A container has missed heartbeats.
    ContainerSuspect,
    /// The engine's health check for a container fails.
    ContainerUnhealthy,
    /// The disk of a container's runner is full.
    ContainerDiskFull,
    /// A drain cannot move a replica, or has missed its deadline.
    DrainStuck,
    /// A container has unsaved state directories that their replicas no longer use.
    StateSetAside,
    /// The cluster has reached 80 % of `blobs.quota`, or of its capacity for bundles, messages or keys.
    ClusterNearLimit,
    /// An agent has reached 80 % of the limit on a state directory or a checkpoint, or on its keys, state or timers.
    AgentNearLimit,
    /// A mailbox has reached 80 % of one of its limits.
    MailboxNearLimit,
    /// A mailbox has dead letters.
    DeadLetters,
    /// An agent's last rollout failed, and the previous spec was restored.
    RolloutReverted,
    /// A scan found a runner that has not been approved.
    AwaitingApproval,
    /// A container was found on an engine, but no runner has joined from it.
    AwaitingRunner,
}
