//! Replicas and placements: the numbered copies of an agent, and where they are.

use std::{fmt, sync::Arc};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    ser::{Error, SerializeStruct},
};

use crate::{
    AgentId, AgentState, ContainerId, FailedTarget, Prefetch, ProcessActivity, Revision, StatusDetails,
    Timestamp,
    encoding::named::{Reader, Whole, Writer, named},
    primitives::id::typed_id,
    sentences,
};

typed_id!(
    /// A placement's id. Ids are assigned sequentially and never reused.
    PlacementId,
    "p",
    "a placement"
);

impl Default for PlacementId {
    /// The first one.
    fn default() -> Self {
        Self(1)
    }
}

/// Counts the changes of an agent's spec, from 1.
pub type Generation = u64;

/// One of an agent's numbered copies: `1` to the number of its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId {
    /// The agent.
    pub agent: AgentId,
    /// Which of its copies.
    pub ordinal: u32,
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.agent, self.ordinal)
    }
}

/// What of a replica outlives its placements.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Replica {
    /// The revision of the entry that made its last active placement the active one: the fencing token.
    /// Zero before the first. It only grows.
    #[serde(default)]
    pub epoch: Revision,
    /// Why it has no active placement, where more is to be said than that it waits or was stopped.
    pub reason: Option<Arc<str>>,
    /// Log time since which it has no placement.
    #[serde(default)]
    pub waiting_since: Timestamp,
    /// Whether it has waited for long. The reason then says what for.
    #[serde(default)]
    pub unschedulable: bool,
    /// How it ended for good. It is not placed again then, whatever becomes of its container.
    pub ended: Option<AgentState>,
    /// The exit code that it ended with.
    pub exit_code: Option<u8>,
    /// The last of its placements that has ended. That container keeps its output for a while.
    pub previous: Option<(PlacementId, ContainerId)>,
    /// How often in a row it was moved because it crashed.
    #[serde(default)]
    pub moves: u8,
    /// Log time at which the last of these moves was due, or is.
    #[serde(default)]
    pub move_at: Timestamp,
    /// Whether it needs no process until a message, a call or a timer arrives.
    #[serde(default)]
    pub asleep: bool,
    /// The restarts in its earlier placements, since it was last deployed, updated, started or woken.
    #[serde(default)]
    pub earlier_restarts: u32,
    /// Log time of the last of its restarts; zero if there was none.
    #[serde(default)]
    pub restarted_at: Timestamp,
    /// How often a job's process may have started in its current or last run. Zero for services, and before cluster version 4.
    #[serde(default)]
    pub attempts: u32,
    /// Whether a job has failed only because its result is not known.
    #[serde(default)]
    pub outcome_unknown: bool,
    /// The containers in which it failed after a move, oldest first. Empty before cluster version 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoids: Vec<FailedTarget>,
    /// Whether `previous` ended with its container, so that the next placement is a failover. False before cluster version 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fails_over: bool,
}

named!(
    Replica,
    omit & [
        "epoch",
        "reason",
        "waiting_since",
        "unschedulable",
        "ended",
        "exit_code",
        "previous",
        "moves",
        "move_at",
        "asleep",
        "earlier_restarts",
        "restarted_at",
        "attempts",
        "outcome_unknown",
        "avoids",
        "fails_over"
    ]
);

impl Replica {
    /// Forgets how it has fared: an operator wants it tried again.
    pub fn begin_anew(&mut self, now: Timestamp) {
        *self = Self {
            epoch: self.epoch,
            previous: self.previous,
            asleep: self.asleep,
            waiting_since: now,
            ..Self::default()
        };
    }

    /// Like [`Self::begin_anew`], within one run of a job: the attempts are kept.
    pub fn begin_next_attempt(&mut self, now: Timestamp) {
        let attempts = self.attempts;
        self.begin_anew(now);
        self.attempts = attempts;
    }
}

/// What a placement is to its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlacementRole {
    /// It acts, under the replica's epoch. A replica has one such placement at most.
    Active,
    /// It is prepared to become the active one.
    Incoming,
    /// It was the active one.
    Outgoing,
}

/// A replica in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Placement {
    /// The placement's id; none is given twice.
    pub id: PlacementId,
    /// Which replica.
    pub replica: ReplicaId,
    /// Where.
    pub container: ContainerId,
    /// The revision of the entry that made it the active one; zero before.
    #[serde(default)]
    pub epoch: Revision,
    /// Which generation of the agent's spec it runs.
    pub generation: Generation,
    /// What it is to its replica.
    pub role: PlacementRole,
    /// What was last observed; never pending.
    pub state: AgentState,
    /// Why it is in this state, for a person to act on.
    #[serde(default)]
    pub reason: String,
    /// What the reason says, for code to decide from. It is stored from cluster version 5.
    #[serde(default = "StatusDetails::absent", skip_serializing)]
    pub details: StatusDetails,
    /// How often its process was started again.
    #[serde(default)]
    pub restarts: u32,
    /// The number of the runner's start that made the last report.
    #[serde(default)]
    pub reporter: Revision,
    /// The number of that report. What has a smaller one was overtaken on its way.
    #[serde(default)]
    pub reported: u64,
    /// The revision of its last change.
    pub version: Revision,
    /// Log time since which it is running without a break.
    pub running_since: Option<Timestamp>,
    /// Whether it is to stop, so that its replica is placed anew or goes.
    #[serde(default)]
    pub leaving: bool,
    /// The revision that gave its room to another replica. Placements from then on start once this one has ended.
    pub displaced: Option<Revision>,
    /// The bundles that its runner was last asked to fetch for its successor.
    #[serde(default)]
    pub prefetch: Option<Arc<Prefetch>>,
    /// The last activity that its runner reported. Runners report it only for agents that may sleep.
    #[serde(default)]
    pub activity: Option<ProcessActivity>,
    /// Whether its container is suspect or lost, so that `state` may be out of date.
    #[serde(default)]
    pub unresponsive: bool,
}

/// The fields of a [`Placement`] that are left out when they are empty.
const OMITTED: &[&str] = &[
    "epoch",
    "reason",
    "restarts",
    "reporter",
    "reported",
    "running_since",
    "leaving",
    "displaced",
    "prefetch",
    "activity",
    "unresponsive",
];

/// Encodes by name, as [`named`] does. The details are left out if decoding would restore them from the reason.
impl Serialize for Placement {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut writer = Writer::new(OMITTED);
        Placement::serialize(self, &mut writer).map_err(S::Error::custom)?;
        if self.details != sentences::read(self.state, &self.reason) {
            (&mut writer)
                .serialize_field("details", &self.details)
                .map_err(S::Error::custom)?;
        }
        writer.finish(to)
    }
}

impl<'de> Deserialize<'de> for Placement {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut placement =
            from.deserialize_bytes(Whole(|reader: Reader<'_>| Placement::deserialize(reader)))?;
        if placement.details == StatusDetails::absent() {
            placement.details = sentences::read(placement.state, &placement.reason);
        }
        Ok(placement)
    }
}

impl Placement {
    /// Whether it counts against what its container can host.
    pub fn takes_room(&self) -> bool {
        !self.is_terminal() && self.displaced.is_none()
    }

    /// Whether its last report says that it runs, but its runner no longer confirms that.
    pub fn is_in_doubt(&self) -> bool {
        self.unresponsive && self.state == AgentState::Running
    }

    /// Why the last periodic save of its state directory failed, if it did.
    pub fn save_failure(&self) -> Option<&str> {
        self.details.save_failure.as_deref()
    }

    /// Whether the placement's state is final: its process is not restarted in this placement.
    pub fn is_terminal(&self) -> bool {
        self.state.is_terminal()
    }
}
