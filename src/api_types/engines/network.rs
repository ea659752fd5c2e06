//! Networks of engines.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Labels, Name, NetworkName};

/// A network of an engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkView {
    /// The engine's own id of it.
    pub id: String,
    /// Its name.
    pub name: String,
    /// What makes it: `bridge`, `overlay`, …
    pub driver: String,
    /// `local`, or `swarm` for one that spans machines.
    pub scope: String,
    /// Whether it leads nowhere outside.
    pub internal: bool,
    /// Its labels.
    pub labels: Labels,
    /// How many more it has, which are too large, too many or break the rule for labels.
    pub labels_left_out: u32,
    /// The containers of the registry that are connected to it.
    pub containers: Vec<Name>,
}

/// Makes a network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkRequest {
    /// Its name.
    pub name: NetworkName,
    /// What makes it; by default the engine's own choice, `bridge`.
    #[serde(default)]
    pub driver: Option<String>,
    /// Whether it leads nowhere outside.
    #[serde(default)]
    pub internal: bool,
    /// Its labels.
    #[serde(default)]
    pub labels: Labels,
}

/// A name under which a container is reached on a network, as the description shows it.
#[derive(Debug, Clone, ToSchema)]
#[schema(value_type = String, min_length = 1, max_length = 63, pattern = "^[A-Za-z0-9._-]+$")]
pub struct Alias(pub String);

/// Connects a container to a network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkConnect {
    /// Its name or id.
    pub container: Name,
    /// Names besides its own under which others on the network reach it; at most 16.
    #[serde(default)]
    #[schema(value_type = Vec<Alias>, max_items = 16)]
    pub aliases: Vec<String>,
}

/// Disconnects a container from a network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkDisconnect {
    /// Its name or id.
    pub container: Name,
    /// Even if the engine can't make the container let go.
    #[serde(default)]
    pub force: bool,
}

/// A network was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkChanged {
    /// On which engine.
    pub engine: Name,
    /// Which network.
    pub network: String,
    /// Which container was connected or disconnected.
    pub container: Option<Name>,
}
