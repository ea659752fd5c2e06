//! Names of earlier releases, kept so that programs which use them still compile.

use super::{Container, ContainerState, EventType, HealthStatus, Labels, Neighbours, ObjectKind, Selector};

/// The former name of [`ObjectKind`].
#[deprecated(note = "use `model::ObjectKind`")]
pub type EventKind = ObjectKind;

/// The former name of [`EventType`].
#[deprecated(note = "use `model::EventType`")]
pub type Happening = EventType;

/// The former name of [`Neighbours`].
#[deprecated(note = "use `model::Neighbours`")]
pub type Sight = Neighbours;

impl Selector {
    /// Whether every term holds for these labels.
    #[deprecated(note = "use `holds(|key| labels.get(key))`")]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.holds(|key| labels.get(key))
    }
}

impl Container {
    /// Whether the container's labels and what its runner found satisfy the constraints.
    #[deprecated(note = "use `constraints.holds(|key| container.fact(key))`")]
    pub fn meets(&self, constraints: &Selector) -> bool {
        constraints.holds(|key| self.fact(key))
    }

    /// Whether the container is ready, and neither cordoned, drained nor unhealthy.
    #[deprecated(note = "placement has more conditions; use the filters in `state::fit`")]
    pub fn takes_agents(&self) -> bool {
        self.state == ContainerState::Ready
            && self.cordoned.is_none()
            && self.drain.is_none()
            && self.health != HealthStatus::Unhealthy
    }
}
