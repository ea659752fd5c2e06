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

/// The former name of [`HostInfo`](super::HostInfo).
#[deprecated(note = "use `model::HostInfo`")]
pub type Assessment = super::HostInfo;

/// The former name of [`CallResponse`](super::CallResponse).
#[deprecated(note = "use `model::CallResponse`")]
pub use super::CallResponse as CallAnswer;

/// The former name of [`Precondition`](super::Precondition).
#[deprecated(note = "use `model::Precondition`")]
pub use super::Precondition as Condition;

/// The former name of [`ObservedContainer`](super::ObservedContainer).
#[deprecated(note = "use `model::ObservedContainer`")]
pub type Found = super::ObservedContainer;

/// The former name of [`ObservedState`](super::ObservedState).
#[deprecated(note = "use `model::ObservedState`")]
pub use super::ObservedState as FoundState;

/// The former name of [`KeyFingerprint`](super::KeyFingerprint).
#[deprecated(note = "use `model::KeyFingerprint`")]
pub use super::KeyFingerprint as KeyPrint;

/// The former name of [`BreakerThreshold`](super::BreakerThreshold).
#[deprecated(note = "use `model::BreakerThreshold`")]
pub type Mass = super::BreakerThreshold;

/// The former name of [`DiscoveredRunner`](super::DiscoveredRunner).
#[deprecated(note = "use `model::DiscoveredRunner`")]
pub type Met = super::DiscoveredRunner;

/// The former name of [`Timestamp`](super::Timestamp).
#[deprecated(note = "use `model::Timestamp`")]
pub use super::Timestamp as Millis;

/// The former name of [`PendingIncarnation`](super::PendingIncarnation).
#[deprecated(note = "use `model::PendingIncarnation`")]
pub type Rival = super::PendingIncarnation;

/// The former name of [`Isolation`](super::Isolation).
#[deprecated(note = "use `model::Isolation`")]
pub type Separation = super::Isolation;

/// The former name of [`IncarnationClaim`](super::IncarnationClaim).
#[deprecated(note = "use `model::IncarnationClaim`")]
pub type Start = super::IncarnationClaim;

/// The former name of [`IncarnationRecord`](super::IncarnationRecord).
#[deprecated(note = "use `model::IncarnationRecord`")]
pub type Starts = super::IncarnationRecord;

/// The former name of [`StreamResponse`](super::StreamResponse).
#[deprecated(note = "use `model::StreamResponse`")]
pub use super::StreamResponse as StreamAnswer;

/// The former name of [`LivenessTimeouts`](super::LivenessTimeouts).
#[deprecated(note = "use `model::LivenessTimeouts`")]
pub type Windows = super::LivenessTimeouts;

/// The former name of [`error_chain`](super::error_chain).
#[deprecated(note = "use `model::error_chain`")]
pub fn with_causes(error: &dyn std::error::Error) -> String {
    super::error_chain(error)
}

impl super::AgentState {
    /// The former name of [`Self::is_terminal`].
    #[deprecated(note = "use `is_terminal`")]
    pub fn is_over(self) -> bool {
        self.is_terminal()
    }
}

impl super::Placement {
    /// The former name of [`Self::is_terminal`].
    #[deprecated(note = "use `is_terminal`")]
    pub fn is_over(&self) -> bool {
        self.is_terminal()
    }
}

impl super::ScanState {
    /// The former name of [`Self::is_terminal`].
    #[deprecated(note = "use `is_terminal`")]
    pub fn is_over(self) -> bool {
        self.is_terminal()
    }
}

impl super::MigrationStep {
    /// The former name of [`Self::is_terminal`].
    #[deprecated(note = "use `is_terminal`")]
    pub fn is_over(self) -> bool {
        self.is_terminal()
    }
}

impl ObjectKind {
    /// The former name of [`Self::as_str`].
    #[deprecated(note = "use `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}
