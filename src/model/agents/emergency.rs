//! Emergency stops, which pause many agents at once and later resume exactly those agents.

use serde::{Deserialize, Serialize};

use crate::{
    AgentSpec, Constraints, Name, Revision, Timestamp, encoding::named::named, primitives::id::typed_id,
};

/// The maximum length of an emergency stop's reason, in characters.
pub const MAX_EMERGENCY_REASON: usize = 200;

typed_id!(
    /// An emergency stop's id.
    EmergencyStopId,
    "x",
    "an emergency stop"
);

/// The record of an emergency stop. It *covers* the agents that matched its selector when it was requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct EmergencyStop {
    /// The stop's id.
    pub id: EmergencyStopId,
    /// The label selector. An empty selector matches all agents.
    pub selector: Constraints,
    /// The operator's reason.
    pub reason: String,
    /// The name of the token that requested the stop.
    pub by: Name,
    /// The log time of the request.
    pub at: Timestamp,
    /// The revision that created the stop.
    pub created: Revision,
    /// The number of agents that it covers, or that it covered when it was resumed.
    pub agents: u32,
    /// The name of the token that resumed the stop, and the log time of that request.
    pub resumed: Option<(Name, Timestamp)>,
}

named!(EmergencyStop, omit & ["resumed"]);

impl EmergencyStop {
    /// Returns an active stop that covers no agent yet.
    pub fn new(
        id: EmergencyStopId,
        selector: &Constraints,
        reason: &str,
        by: &Name,
        at: Timestamp,
        created: Revision,
    ) -> Self {
        Self {
            id,
            selector: selector.clone(),
            reason: reason.to_owned(),
            by: by.clone(),
            at,
            created,
            agents: 0,
            resumed: None,
        }
    }

    /// Whether the stop has not been resumed yet.
    pub fn is_active(&self) -> bool {
        self.resumed.is_none()
    }

    /// Describes the selector, for messages.
    pub fn scope(&self) -> String {
        if self.selector.is_empty() {
            "all agents".into()
        } else {
            format!("agents matching `{}`", self.selector)
        }
    }
}

impl AgentSpec {
    /// Whether the agent's labels satisfy a selector.
    pub fn has_labels(&self, selector: &Constraints) -> bool {
        selector.failing(|key| self.labels.get(key)).is_none()
    }
}
