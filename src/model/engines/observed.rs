//! Containers as their engine reports them.

use serde::{Deserialize, Serialize};

use crate::{ContainerId, HealthStatus, Labels, Name, Networks, encoding::named::named};

/// The state of a container's process, as reported by its engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObservedState {
    /// The process is running.
    Running,
    /// The process exists but is paused, so it cannot act.
    Paused,
    /// The engine was queried about this container and reported it as exited or removed. This proves that it is dead.
    Dead,
    /// The engine's container list shows it as exited, or omits it. This is not proof: a list may be stale, incomplete
    /// or from another engine.
    NotRunning,
}

/// A labelled container, as reported by its engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ObservedContainer {
    /// The id to use if a new record is created; chosen by the proposer.
    pub id: ContainerId,
    /// The id that the engine assigned to the container.
    pub container: String,
    /// The container's name on the engine, converted to a valid [`Name`].
    pub name: Name,
    /// The image that the container was started from.
    pub image: String,
    /// The container's labels.
    #[serde(default)]
    pub labels: Labels,
    /// How many labels were omitted because they are invalid or exceed the limits.
    #[serde(default)]
    pub labels_left_out: u32,
    /// The container's networks; `None` if this report does not include them.
    pub networks: Option<Networks>,
    /// The result of the engine's health check; `None` if this report does not include it.
    pub health: Option<HealthStatus>,
    /// The state of the container's process.
    pub state: ObservedState,
    /// Whether a process that is not running exited cleanly: either on its own without an error, or on request.
    #[serde(default)]
    pub in_order: bool,
    /// The engine's status text, such as `exited (137)`.
    #[serde(default)]
    pub detail: String,
}

named!(
    ObservedContainer,
    omit & [
        "networks",
        "health",
        "labels",
        "labels_left_out",
        "in_order",
        "detail"
    ]
);
