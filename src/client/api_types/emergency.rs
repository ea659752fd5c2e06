//! Request and response types for emergency stops.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Constraints, EmergencyStop, EmergencyStopId, Name, Revision, Timestamp};

/// A request to pause all agents that match a selector. Set either `selector` or `all`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EmergencyStopRequest {
    /// A label selector that the agents must match, such as `team=billing`.
    pub selector: Constraints,
    /// Selects all agents.
    pub all: bool,
    /// The reason for the stop, which viewers can read. It is required except in a dry run.
    #[schema(max_length = 200)]
    pub reason: String,
}

/// The agents that an emergency stop would cover. Nothing was changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmergencyStopPreview {
    /// The number of agents that match.
    pub matched: usize,
    /// The number of matching agents that would be paused. The others are already paused or stopped.
    pub running: usize,
    /// The number of replicas whose processes would be stopped.
    pub replicas: usize,
    /// The names of the first 100 matching agents.
    pub names: Vec<Name>,
}

/// An emergency stop that was accepted. Its processes may still be stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmergencyStopped {
    /// The stop's id.
    pub id: EmergencyStopId,
    /// The number of agents that match.
    pub matched: u32,
    /// The number of matching agents that this request pauses. The others were already paused or stopped.
    pub paused: u32,
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// The result of resuming an emergency stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmergencyResumed {
    /// The number of agents that are resumed.
    pub resumed: u32,
    /// The number of agents that another active stop still covers.
    pub still_covered: u32,
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
}

/// An emergency stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmergencyStopView {
    /// The stop's id.
    pub id: EmergencyStopId,
    /// The label selector; empty for all agents.
    pub selector: String,
    /// The operator's reason.
    pub reason: String,
    /// The name of the token that requested the stop.
    pub by: Name,
    /// When the stop was requested.
    pub at: Timestamp,
    /// The number of agents that the stop covers, or that it covered when it was resumed.
    pub agents: u32,
    /// The name of the token that resumed the stop; null while it is active.
    pub resumed_by: Option<Name>,
    /// When the stop was resumed; null while it is active.
    pub resumed_at: Option<Timestamp>,
}

impl From<&EmergencyStop> for EmergencyStopView {
    fn from(stop: &EmergencyStop) -> Self {
        let (resumed_by, resumed_at) = stop.resumed.clone().unzip();
        Self {
            id: stop.id,
            selector: stop.selector.to_string(),
            reason: stop.reason.clone(),
            by: stop.by.clone(),
            at: stop.at,
            agents: stop.agents,
            resumed_by,
            resumed_at,
        }
    }
}

/// An emergency stop and its progress. All processes have stopped when `pending`, `stopping` and `unreachable` are 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmergencyStopStatus {
    /// The stop.
    pub stop: EmergencyStopView,
    /// The names of the first 100 agents that it covers.
    pub names: Vec<Name>,
    /// The number of agents that have not been paused yet. A large stop pauses its agents in batches.
    pub pending: usize,
    /// The number of replicas that are still placed in a container.
    pub stopping: usize,
    /// The number of replicas that may still run in a container whose runner does not respond.
    pub unreachable: usize,
    /// The first 100 of those replicas.
    pub unreachable_replicas: Vec<UnreachableReplica>,
}

/// A replica that may still run in a container whose runner does not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnreachableReplica {
    /// The agent's name.
    pub agent: Name,
    /// The replica's number.
    pub replica: u32,
    /// The container's name.
    pub container: Name,
}
