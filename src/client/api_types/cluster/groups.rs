//! The cluster topology with containers in groups, so that its size is bounded.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::topology::AgentLink;
use crate::{
    api_types::{AgentNode, ManagerNode, MigrationView, StateCounts},
    model::{
        ContainerId, ContainerState, DrainState, EngineId, EngineState, ManagerId, Name, Revision, RoundTrip,
    },
};

/// The managers, the engines and one page of container groups. Round-trip times are the managers' live view, cached for up to
/// one second; everything else about containers and engines is read at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupedTopology {
    /// The revision at which the registered objects were read.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The leader, as far as the responding manager knows.
    #[schema(value_type = Option<u64>)]
    pub leader: Option<ManagerId>,
    /// The managers.
    pub managers: Vec<ManagerNode>,
    /// The managers that did not respond in time. Their round-trip times are missing.
    #[schema(value_type = Vec<u64>)]
    pub unanswered: Vec<ManagerId>,
    /// The number of runner sessions in the cluster, by manager id.
    pub sessions: BTreeMap<String, usize>,
    /// The number of engines.
    pub total_engines: usize,
    /// Up to 100 engines: first those with a group on this page, then the others, worst first.
    pub engines: Vec<EngineLink>,
    /// The number of containers.
    pub total_containers: usize,
    /// The number of groups.
    pub total_groups: usize,
    /// One page of groups, worst first, or only the requested group.
    pub groups: Vec<ContainerGroup>,
    /// The migrations in progress; there are at most 256.
    pub migrations: Vec<GroupMigration>,
    /// Up to 256 links between agents.
    #[serde(default)]
    pub links: Vec<AgentLink>,
}

/// An engine, and the connection to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EngineLink {
    /// The engine's id.
    pub id: EngineId,
    /// The engine's name.
    pub name: Name,
    /// The state of the connection.
    pub state: EngineState,
    /// The manager that watches the engine, which is the leader.
    #[schema(value_type = Option<u64>)]
    pub watched_by: Option<ManagerId>,
    /// The round-trip time from that manager to the engine, in microseconds.
    pub round_trip_micros: Option<RoundTrip>,
}

/// The containers that have the same engine, manager or label value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerGroup {
    /// The engine's name, the manager's id or the label's value; empty for the containers that have none.
    pub key: String,
    /// The group's containers by state.
    pub containers: StateCounts,
    /// The replicas in those containers by state.
    pub replicas: StateCounts,
    /// The number of runner sessions in the group, by manager id.
    pub sessions: BTreeMap<String, usize>,
    /// The median round-trip time of those sessions, in microseconds; null if none has been measured.
    pub round_trip_median_micros: Option<RoundTrip>,
    /// The longest round-trip time of those sessions, in microseconds.
    pub round_trip_max_micros: Option<RoundTrip>,
    /// The containers, worst first: one page of them if this group was requested, or all if the cluster has at most 100
    /// containers. Otherwise null.
    pub members: Option<Vec<GroupMember>>,
}

/// A container in a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    /// The container's id.
    pub id: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The container's lifecycle state.
    pub state: ContainerState,
    /// The name of the container's engine.
    pub engine: Option<Name>,
    /// The manager that the container's runner is connected to.
    #[schema(value_type = Option<u64>)]
    pub session: Option<ManagerId>,
    /// The round-trip time from that manager to the runner, in microseconds; measured every 10 s.
    pub round_trip_micros: Option<RoundTrip>,
    /// Whether the container is cordoned.
    pub cordoned: bool,
    /// The state of the container's drain; null if there is none.
    pub drain: Option<DrainState>,
    /// The number of replicas in the container. A migrating replica counts for its source until the cutover.
    pub total_replicas: usize,
    /// Up to 24 of those replicas, worst first.
    pub replicas: Vec<AgentNode>,
}

/// A migration in progress, with the groups of its containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMigration {
    /// The migration's status.
    #[serde(flatten)]
    pub migration: MigrationView,
    /// The key of the source container's group.
    pub from_group: String,
    /// The key of the target container's group.
    pub to_group: String,
}
