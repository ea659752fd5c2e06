//! The cluster as a graph.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    AgentId, AgentState, ContainerId, ContainerState, EngineId, EngineState, EngineUrl, ManagerId, Name,
    Revision, RoundTrip,
};

/// The managers, engines, networks, containers and agents, and the connections between them. Registered objects are read at a
/// single revision; round-trip times and sessions are the managers' live view. For a manager that does not respond, the sessions
/// recorded in the cluster state are shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Topology {
    /// The revision at which the registered objects were read.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The leader, as far as the responding manager knows.
    #[schema(value_type = Option<u64>)]
    pub leader: Option<ManagerId>,
    /// The managers.
    pub managers: Vec<ManagerNode>,
    /// The watched engines.
    pub engines: Vec<EngineNode>,
    /// The containers.
    pub containers: Vec<ContainerNode>,
    /// The links between agents.
    #[serde(default)]
    pub links: Vec<AgentLink>,
    /// The managers that did not respond in time. Their round-trip times are missing.
    #[schema(value_type = Vec<u64>)]
    pub unanswered: Vec<ManagerId>,
}

/// An entry of an agent's `links`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgentLink {
    /// The agent that has the link.
    pub from: Name,
    /// The agent that it leads to.
    pub to: Name,
    /// That agent's port; null for its default.
    pub port: Option<u16>,
    /// Why the link cannot be used, and how to fix that.
    pub problem: Option<String>,
}

/// A manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ManagerNode {
    /// The manager's id.
    #[schema(value_type = u64)]
    pub id: ManagerId,
    /// The API address.
    pub api: String,
    /// Whether the manager is a voter.
    pub voter: bool,
    /// Whether the leader is in contact with the manager.
    pub healthy: bool,
    /// The round-trip times from this manager to each of the others.
    pub reaches: Vec<ManagerEdge>,
}

/// The connection from one manager to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ManagerEdge {
    /// The other manager's id.
    #[schema(value_type = u64)]
    pub manager: ManagerId,
    /// The last round-trip time, in microseconds; null if the other manager did not respond.
    pub round_trip_micros: Option<RoundTrip>,
}

/// An engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EngineNode {
    /// The engine's id.
    pub id: EngineId,
    /// The engine's name.
    pub name: Name,
    /// The address of the engine's API.
    pub url: EngineUrl,
    /// `unknown`, `connected` or `unreachable`.
    pub state: EngineState,
    /// The manager that watches the engine, which is the leader.
    #[schema(value_type = Option<u64>)]
    pub watched_by: Option<ManagerId>,
    /// The round-trip time from that manager to the engine, in microseconds.
    pub round_trip_micros: Option<RoundTrip>,
    /// The engine's networks that have registered containers connected. `/api/v1/engines/{name}/networks` lists all of its
    /// networks.
    pub networks: Vec<NetworkNode>,
}

/// A network on an engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkNode {
    /// The network's name, unique on its engine.
    pub name: String,
    /// The containers connected to the network.
    pub containers: Vec<ContainerId>,
}

/// A container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerNode {
    /// The container's id.
    pub id: ContainerId,
    /// The container's name.
    pub name: Name,
    /// The container's lifecycle state.
    pub state: ContainerState,
    /// The engine that the container runs on.
    pub engine: Option<EngineId>,
    /// The manager that the container's runner is connected to.
    #[schema(value_type = Option<u64>)]
    pub session: Option<ManagerId>,
    /// The round-trip time from that manager to the runner, in microseconds; measured every 10 s.
    pub round_trip_micros: Option<RoundTrip>,
    /// The agents placed in the container.
    pub agents: Vec<AgentNode>,
}

/// An agent in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgentNode {
    /// The agent's id.
    pub id: AgentId,
    /// The agent's name.
    pub name: Name,
    /// The ordinal of the replica in this container.
    pub replica: u32,
    /// The last observed state.
    pub state: AgentState,
}
