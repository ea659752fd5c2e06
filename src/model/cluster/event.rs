//! Events: facts about the cluster, in the order in which they became true.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::json;
use utoipa::ToSchema;

use crate::{
    AgentId, ContainerId, EmergencyStopId, EngineId, Name, ObjectKind, PoolId, Revision, Timestamp,
    encoding::schema::text_schema,
    hub::{Address, CLUSTER_TOKEN, MessageKind, OutgoingMessage, PayloadForm, Topic},
};

/// Where an event stands: the revision of its entry, and its place among that entry's events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId {
    /// The revision.
    pub revision: Revision,
    /// From zero.
    pub place: u32,
}

impl EventId {
    /// After every event of a revision.
    pub fn end_of(revision: Revision) -> Self {
        Self {
            revision,
            place: u32::MAX,
        }
    }
}

/// The longest id, in characters: two numbers and the dot.
const LONGEST: usize = 31;

/// Why a text is not an event's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an event id must be a revision, such as `17`, or a revision and an index within it, such as `17.2`")]
pub struct EventIdError;

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.place == u32::MAX {
            return write!(f, "{}", self.revision);
        }
        write!(f, "{}.{}", self.revision, self.place)
    }
}

impl FromStr for EventId {
    type Err = EventIdError;

    /// A bare revision stands for the end of it.
    fn from_str(text: &str) -> Result<Self, EventIdError> {
        fn number<T: FromStr>(text: &str) -> Result<T, EventIdError> {
            let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            text.parse().ok().filter(|_| digits).ok_or(EventIdError)
        }
        if text.len() > LONGEST {
            return Err(EventIdError);
        }
        match text.split_once('.') {
            None => Ok(Self::end_of(number(text)?)),
            Some((revision, place)) => Ok(Self {
                revision: number(revision)?,
                place: number(place)?,
            }),
        }
    }
}

impl Serialize for EventId {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() {
            s.collect_str(self)
        } else {
            (self.revision, self.place).serialize(s)
        }
    }
}

text_schema!(
    EventId,
    "An event's position: a revision and an index among its events. A revision alone is the position after all of its events.",
    "^[0-9]{1,19}(\\.[0-9]{1,9})?$",
    LONGEST
);

impl<'de> Deserialize<'de> for EventId {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if d.is_human_readable() {
            return String::deserialize(d)?.parse().map_err(D::Error::custom);
        }
        let (revision, place) = Deserialize::deserialize(d)?;
        Ok(Self { revision, place })
    }
}

/// The object that an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Subject {
    /// A container.
    Container(ContainerId),
    /// An agent.
    Agent(AgentId),
    /// An engine.
    Engine(EngineId),
    /// The breaker.
    Breaker,
    /// A pool.
    Pool(PoolId),
    /// A mailbox, by the name of its agent or its inbox.
    Mailbox,
    /// An emergency stop. Its kind is `cluster`.
    EmergencyStop(EmergencyStopId),
}

impl Subject {
    /// The kinds of objects that events are about.
    pub const KINDS: [ObjectKind; 7] = [
        ObjectKind::Container,
        ObjectKind::Agent,
        ObjectKind::Engine,
        ObjectKind::Breaker,
        ObjectKind::Pool,
        ObjectKind::Mailbox,
        ObjectKind::Cluster,
    ];

    /// What kind of object it is.
    pub fn kind(self) -> ObjectKind {
        match self {
            Self::Container(_) => ObjectKind::Container,
            Self::Agent(_) => ObjectKind::Agent,
            Self::Engine(_) => ObjectKind::Engine,
            Self::Breaker => ObjectKind::Breaker,
            Self::Pool(_) => ObjectKind::Pool,
            Self::Mailbox => ObjectKind::Mailbox,
            Self::EmergencyStop(_) => ObjectKind::Cluster,
        }
    }

    /// Its id, if it is one of many.
    pub fn id(self) -> Option<String> {
        match self {
            Self::Container(id) => Some(id.to_string()),
            Self::Agent(id) => Some(id.to_string()),
            Self::Engine(id) => Some(id.to_string()),
            Self::Pool(id) => Some(id.to_string()),
            Self::EmergencyStop(id) => Some(id.to_string()),
            Self::Breaker | Self::Mailbox => None,
        }
    }
}

// Stored in snapshots: add new variants at the end.
/// The type of an event. A change of state is named after the new state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EventType {
    /// The object was removed from the cluster.
    Removed,
    /// A container was discovered, and is not trusted yet.
    Candidate,
    /// A container is known and trusted, but has no session yet.
    Registered,
    /// A container has a session and is responsive.
    Ready,
    /// A container has missed heartbeats.
    Suspect,
    /// A container has been unresponsive for too long, or is dead.
    Lost,
    /// A lost container is guaranteed to be unable to act, so its exclusive agents may be rescheduled.
    Fenced,
    /// The runner of a ready container restarted.
    Restarted,
    /// A container's runner connected from a different host.
    Moved,
    /// An operator cordoned a container, so it gets no new agents.
    Cordoned,
    /// A container was uncordoned and accepts new agents again.
    Uncordoned,
    /// The engine's health check for a container passes.
    Healthy,
    /// The engine's health check for a container fails.
    Unhealthy,
    /// The progress of an adoption: the managers installing a runner in a container.
    Adoption,
    /// An agent is waiting for a container.
    Pending,
    /// An agent is assigned to a container whose runner has not responded yet.
    Assigned,
    /// An agent is starting, or waiting to be restarted.
    Starting,
    /// An agent's process is running.
    Running,
    /// An agent is being stopped.
    Stopping,
    /// An agent's process exited as intended, or a container shut down cleanly.
    Stopped,
    /// An agent's process failed and will not be restarted, a restore was cancelled, or a pool's container did not become ready.
    Failed,
    /// An engine or a pool was added.
    Added,
    /// An engine is connected and being watched.
    Connected,
    /// An engine does not respond. The state of its containers is unknown; they are not considered stopped.
    Unreachable,
    /// The circuit breaker opened because many containers became unresponsive at once.
    Opened,
    /// The circuit breaker closed automatically because the unresponsive containers recovered.
    Closed,
    /// An operator lifted the circuit breaker.
    Lifted,
    /// The engine no longer reports a health check result for a container that was unhealthy.
    Unchecked,
    /// A second runner presented the key of a container's runner, and was rejected.
    Cloned,
    /// A container was renamed.
    Renamed,
    /// A manager cut off a container's runner because it misbehaved.
    CutOff,
    /// A replica has no process because its agent is paused.
    Paused,
    /// A replica crashed in every container in which it was tried.
    CrashLoop,
    /// A replica has been waiting for a container for a long time.
    Unschedulable,
    /// The spec of an agent or a pool changed.
    Updated,
    /// A rollout started replacing an agent's replicas.
    RolloutStarted,
    /// A rollout has replaced all of an agent's replicas.
    RolloutDone,
    /// A rollout failed and is waiting for an operator.
    RolloutPaused,
    /// A rollout failed, and the previous spec is being restored.
    RolloutReverting,
    /// The previous spec was restored after a failed rollout.
    RolloutReverted,
    /// A replica started migrating to another container.
    MigrationStarted,
    /// A replica finished migrating.
    MigrationDone,
    /// A migration was abandoned before its cutover.
    MigrationUndone,
    /// A replica failed to start after its migration's cutover.
    MigrationFailed,
    /// A container's replicas are being moved to other containers.
    Draining,
    /// A drain missed its deadline and is waiting for an operator.
    DrainPaused,
    /// A drain is complete: the container has no replicas left.
    Drained,
    /// A drained container accepts agents again.
    Undrained,
    /// A pool is creating containers.
    Grown,
    /// A pool is removing containers.
    Shrunk,
    /// A mailbox that had no dead letters now has one.
    DeadLetters,
    /// No manager has an intact copy of a checkpoint, a bundle or a message's payload, or a replica has ended without saving
    /// its state directory.
    DataLost,
    /// An operator requested an emergency stop, or extended one to more agents.
    EmergencyStopped,
    /// An operator resumed an emergency stop.
    EmergencyResumed,
    /// A scheduled job has skipped a run. Of consecutive skips, the 1st, 2nd, 4th, 8th and so on are reported.
    RunSkipped,
}

/// A fact about one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its place in the order of all events.
    pub id: EventId,
    /// Log time.
    pub at: Timestamp,
    /// What it is about.
    pub subject: Subject,
    /// The object's name, if it has one.
    pub name: Option<Name>,
    /// What happened.
    pub what: EventType,
    /// Why, for a person to read.
    pub reason: String,
}

impl Event {
    /// The name of the agent or inbox that it is about, whose prefix decides the namespace.
    pub fn owner(&self) -> Option<&Name> {
        match self.subject {
            Subject::Agent(_) | Subject::Mailbox => self.name.as_ref(),
            Subject::Container(_)
            | Subject::Engine(_)
            | Subject::Breaker
            | Subject::Pool(_)
            | Subject::EmergencyStop(_) => None,
        }
    }

    /// The topic that it is told on, such as `cluster.container.lost`.
    pub fn topic(&self) -> Option<Topic> {
        let (kind, what) = (self.subject.kind(), json!(self.what));
        format!("{CLUSTER_TOKEN}.{kind}.{}", what.as_str()?).parse().ok()
    }

    /// It as a message. It is part of the state, so every version of this program must write the same.
    pub fn as_post(&self, to: Address) -> OutgoingMessage {
        let (kind, object) = (self.subject.kind(), self.subject.id());
        let told = json!({"event": self.what, "id": self.id, "kind": kind, "name": self.name, "object": object, "reason": self.reason});
        OutgoingMessage {
            kind: MessageKind::Event,
            form: PayloadForm::Json,
            ..OutgoingMessage::new(self.id.to_string(), to, told.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_ordered_and_survive_text_and_bytes() {
        let id = |revision, place| EventId { revision, place };
        let order = [
            id(0, 0),
            id(0, 7),
            EventId::end_of(0),
            id(1, 0),
            EventId::end_of(9),
        ];
        assert!(order.is_sorted());
        for id in order {
            assert_eq!(id.to_string().parse(), Ok(id));
            let json = serde_json::to_string(&id).unwrap();
            assert_eq!(serde_json::from_str::<EventId>(&json).unwrap(), id);
            let bytes = postcard::to_vec(&id).unwrap();
            assert_eq!(postcard::from_bytes::<EventId>(&bytes).unwrap(), id);
        }
        for bad in [
            "",
            ".",
            "1.",
            ".1",
            "+1",
            "1.+1",
            "-1",
            "1.2.3",
            "1 ",
            "99999999999999999999",
            "1.4294967296",
        ] {
            assert_eq!(bad.parse::<EventId>(), Err(EventIdError), "{bad}");
        }
    }
}
