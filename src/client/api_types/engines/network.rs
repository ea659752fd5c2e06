//! Networks of engines.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Labels, Name, NetworkName};

/// A network on a Docker Engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkView {
    /// The id that the engine assigned to the network.
    pub id: String,
    /// The network's name.
    pub name: String,
    /// The network driver, such as `bridge` or `overlay`.
    pub driver: String,
    /// `local`, or `swarm` for a network that spans machines.
    pub scope: String,
    /// Whether the network is internal, with no external connectivity.
    pub internal: bool,
    /// The network's labels.
    pub labels: Labels,
    /// The number of labels omitted because they are too large, too many or invalid.
    pub labels_left_out: u32,
    /// The registered containers that are connected to the network.
    pub containers: Vec<Name>,
}

/// A request to create a network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkRequest {
    /// The network's name.
    pub name: NetworkName,
    /// The network driver. Defaults to the engine's default, `bridge`.
    #[serde(default)]
    pub driver: Option<String>,
    /// Whether the network is internal, with no external connectivity.
    #[serde(default)]
    pub internal: bool,
    /// The network's labels.
    #[serde(default)]
    pub labels: Labels,
}

/// An alias by which a container can be reached on a network.
#[derive(Debug, Clone, ToSchema)]
#[schema(value_type = String, min_length = 1, max_length = 63, pattern = "^[A-Za-z0-9._-]+$")]
pub struct Alias(pub String);

/// A request to connect a container to a network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkConnect {
    /// The container's name or id.
    pub container: Name,
    /// Additional names by which other containers on the network can reach the container; at most 16.
    #[serde(default)]
    #[schema(value_type = Vec<Alias>, max_items = 16)]
    pub aliases: Vec<String>,
}

/// A request to disconnect a container from a network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkDisconnect {
    /// The container's name or id.
    pub container: Name,
    /// Force the disconnect, even if the engine cannot detach the container cleanly.
    #[serde(default)]
    pub force: bool,
}

/// The result of changing a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkChanged {
    /// The engine's name.
    pub engine: Name,
    /// The network that was changed.
    pub network: String,
    /// The container that was connected or disconnected.
    pub container: Option<Name>,
}
