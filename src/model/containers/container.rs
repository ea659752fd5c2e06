//! Containers: remote instances that can host agents.

use std::{borrow::Cow, fmt, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    Adoption, CapacityBounds, ContainerLabels, Drain, EngineId, HostInfo, IncarnationRecord, JoinTokenId,
    Labels, MACHINE_KEY, ManagerId, Name, Networks, Revision, Timestamp, encoding::named::named,
    primitives::id::typed_id,
};

typed_id!(
    /// A container's id. It is stable across address changes, sessions and restarts.
    ContainerId,
    "c",
    "a container"
);

/// The lifecycle state of a container.
///
/// `candidate → registered → ready ⇄ suspect → lost`, or `stopped` after a clean shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ContainerState {
    /// Discovered but not trusted: no runner has presented a join token yet.
    Candidate,
    /// Known and trusted, but without a session yet.
    Registered,
    /// The runner has a session and is responsive.
    Ready,
    /// The runner has missed heartbeats. The container gets no new placements.
    Suspect,
    /// The runner has been unresponsive for too long, or the engine reports the container as dead.
    Lost,
    /// Shut down cleanly: the runner announced its exit, or the engine stopped the container. This is not treated as a failure.
    Stopped,
}

impl ContainerState {
    /// All of them, in their order.
    pub const ALL: [Self; 6] = [
        Self::Candidate,
        Self::Registered,
        Self::Ready,
        Self::Suspect,
        Self::Lost,
        Self::Stopped,
    ];
}

// `Ord` is only for use as a key; `Resources::fits` compares amounts.
/// CPU, memory and GPUs: the capacity of a container, or the requirements of an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Resources {
    /// CPU, in thousandths of a core.
    #[serde(default)]
    pub cpu_millis: u64,
    /// Memory, in bytes.
    #[serde(default)]
    pub memory_bytes: u64,
    /// The number of whole GPUs. A GPU is never shared between agents.
    #[serde(default)]
    pub gpus: u64,
}

named!(Resources, omit & ["cpu_millis", "memory_bytes", "gpus"]);

impl Resources {
    /// Both together, saturating.
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            gpus: self.gpus.saturating_add(other.gpus),
        }
    }

    /// What is left without `other`, never below zero.
    pub fn minus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_sub(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            gpus: self.gpus.saturating_sub(other.gpus),
        }
    }

    /// The larger of each, whichever side has it.
    pub fn larger_of(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.max(other.cpu_millis),
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
            gpus: self.gpus.max(other.gpus),
        }
    }

    /// Whether `self` fits into `room`.
    pub fn fits(self, room: Self) -> bool {
        self.cpu_millis <= room.cpu_millis && self.memory_bytes <= room.memory_bytes && self.gpus <= room.gpus
    }
}

impl fmt::Display for Resources {
    /// As people write them: `500m CPU and 64 MiB`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = self.memory_bytes / (1 << 20);
        match self.gpus {
            0 => write!(f, "{}m CPU and {mib} MiB", self.cpu_millis),
            gpus => write!(f, "{}m CPU, {mib} MiB and {gpus} GPU", self.cpu_millis),
        }
    }
}

/// The platform and version that a container's runner reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Capabilities {
    /// The operating system and architecture, such as `linux/x86_64`.
    #[serde(default)]
    pub platform: String,
    /// The runner's version.
    #[serde(default)]
    pub runner: String,
}

named!(Capabilities, omit & ["platform", "runner"]);

/// A container's place on a watched engine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EngineRef {
    /// The engine.
    pub engine: EngineId,
    /// The engine's own id of the container: 64 hexadecimal characters.
    pub container: String,
}

/// A container of an engine that a runner says it is in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineClaim {
    /// The engine's own id of it.
    pub container: String,
    /// Why nobody knows whether it is true.
    pub reason: String,
}

/// The result of the engine's own health check (Docker's `HEALTHCHECK`) for a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// The container has no health check, or the engine has not reported a result.
    #[default]
    Unchecked,
    /// The container has just started, and its health check is still allowed to fail.
    Starting,
    /// The health check passes.
    Healthy,
    /// The health check fails. The container keeps its agents but gets no new ones.
    Unhealthy,
}

/// What a record takes without what [`Container::bytes`] looks at, about.
const RECORD_BYTES: u64 = 1 << 10;

/// A container that has been ready for this long is no longer suspected of flapping.
pub const RETURN_MEMORY: Duration = Duration::from_secs(24 * 3600);

/// A container in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Container {
    /// Stays the same across addresses, sessions and restarts.
    pub id: ContainerId,
    /// Unique among containers.
    pub name: Name,
    /// Where it stands.
    pub state: ContainerState,
    /// Log time since when it is in this state.
    #[serde(default)]
    pub since: Timestamp,
    /// Why it is in this state, for a person to read.
    #[serde(default)]
    pub reason: String,
    /// Proven unable to act: its engine reported it dead, or its runner has stopped its exclusive
    /// agents by its own clock. Only then may an exclusive agent be replaced.
    #[serde(default)]
    pub fenced: bool,
    /// Why an operator wants no new agents in it; those that run there stay. Outlives sessions and states.
    pub cordoned: Option<String>,
    /// Its drain. It outlives sessions and states, too.
    pub drain: Option<Arc<Drain>>,
    /// The revision at which it last stopped being ready; zero while it is ready or has no runner.
    #[serde(default)]
    pub silent_since: Revision,
    /// Its place on a watched engine, if it was found on one or its runner named one.
    pub engine: Option<EngineRef>,
    /// The engine's own id of it: as the engine told, or as its runner was found there.
    pub engine_container: Option<String>,
    /// Where its runner says it is, while it was not found there.
    pub engine_claim: Option<EngineClaim>,
    /// What its engine calls it.
    pub engine_name: Option<Name>,
    /// Where its runner was last seen, `host:port`.
    pub address: Option<String>,
    /// The key by which a scan found its runner: SHA-256 of the certificate it shows, 64 hexadecimal
    /// digits. Only of a candidate.
    pub fingerprint: Option<String>,
    /// The join token of its approval: it lets this candidate in and nobody else.
    pub invited: Option<JoinTokenId>,
    /// The image it was started from.
    pub image: Option<String>,
    /// The networks of its engine that it is connected to.
    #[serde(default)]
    pub networks: Networks,
    /// What its engine's health check says.
    #[serde(default)]
    pub health: HealthStatus,
    /// Its labels, by who says them.
    #[serde(default)]
    pub labels: ContainerLabels,
    /// What the runner found out about it.
    #[serde(default)]
    pub capabilities: Capabilities,
    /// What it can host by its runner's word. What counts is [`Self::capacity`].
    #[serde(default)]
    pub resources: Resources,
    /// What it hosts at most, whatever its runner says.
    #[serde(default)]
    pub bounds: CapacityBounds,
    /// What this start of its runner found when it looked; `None` until it has.
    pub assessment: Option<Arc<HostInfo>>,
    /// How far managers have come with bringing a runner into it; `None` when they have not tried, or it
    /// turned out to have one of its own.
    pub adoption: Option<Adoption>,
    /// Whether a runner holds a certificate for this id. An id belongs to one runner for ever: who
    /// takes the record over gets another id, so that the old certificate opens nothing.
    #[serde(default)]
    pub enrolled: bool,
    /// Changes with each start of its runner; a report from an earlier start is refused. Zero when
    /// no runner is known to live.
    #[serde(default)]
    pub boot: u64,
    /// The revision at which this start of its runner first connected; zero without one.
    #[serde(default)]
    pub started: Revision,
    /// The revision at which its session was opened; zero without a runner.
    #[serde(default)]
    pub connected: Revision,
    /// The manager that it was opened with; `None` without a runner. See [`Self::holder`].
    pub manager: Option<ManagerId>,
    /// The starts of its runner: which one counts, and which must not.
    #[serde(default)]
    pub starts: IncarnationRecord,
    /// Why its runner's key is known to exist twice. It stays so until a runner joins anew.
    pub cloned: Option<String>,
    /// For what a manager has sent this start of its runner away.
    pub cut_off: Option<String>,
    /// The join token that its runner joined with.
    pub joined_with: Option<JoinTokenId>,
    /// Whether that token allows its runner to add an engine.
    #[serde(default)]
    pub may_add_engine: bool,
    /// The engine that its runner has added.
    pub offered_engine: Option<EngineId>,
    /// The revision of its last change.
    pub version: Revision,
    /// Log time of its registration.
    pub registered_at: Timestamp,
    /// How often it was lost or stopped since it was last ready for [`RETURN_MEMORY`]. Zero before cluster version 5.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub outages: u8,
}

named!(
    Container,
    omit & [
        "since",
        "reason",
        "fenced",
        "cordoned",
        "drain",
        "silent_since",
        "engine",
        "engine_container",
        "engine_claim",
        "engine_name",
        "address",
        "fingerprint",
        "invited",
        "image",
        "networks",
        "health",
        "labels",
        "capabilities",
        "resources",
        "bounds",
        "assessment",
        "adoption",
        "enrolled",
        "boot",
        "started",
        "connected",
        "manager",
        "starts",
        "cloned",
        "cut_off",
        "joined_with",
        "may_add_engine",
        "offered_engine",
        "outages"
    ]
);

fn is_zero(count: &u8) -> bool {
    *count == 0
}

impl Container {
    /// About how many bytes of memory it takes, by the texts that others choose. As with [`AgentSpec::bytes`], every
    /// version of this program must count the same for the same record.
    ///
    /// [`AgentSpec::bytes`]: super::AgentSpec::bytes
    pub fn bytes(&self) -> u64 {
        let text = |text: &str| (size_of::<String>() + text.len()) as u64;
        let labels = self.labels.said().map(|(key, value)| text(key) + text(value));
        let found = self.assessment.iter().flat_map(|found| {
            let words = found
                .interpreters
                .iter()
                .map(|(name, version)| text(name) + text(version));
            words.chain(found.gpus.iter().chain(&found.declared).map(|word| text(word)))
        });
        RECORD_BYTES + labels.chain(found).sum::<u64>()
    }

    /// The join tokens that let a runner into this record alone.
    pub fn tokens(&self) -> impl Iterator<Item = JoinTokenId> {
        let adoption = self.adoption.as_ref().and_then(|adoption| adoption.token);
        self.invited.into_iter().chain(adoption)
    }

    /// The manager that holds its session, as far as the state can tell: whoever is lost has to open
    /// another one, with any manager.
    pub fn holder(&self) -> Option<ManagerId> {
        let open = matches!(self.state, ContainerState::Ready | ContainerState::Suspect);
        self.manager.filter(|_| open)
    }

    /// Whether this start of its runner is the one that counts, and may still act.
    pub fn holds(&self, boot: u64) -> bool {
        self.boot != 0 && self.boot == boot && !self.fenced
    }

    /// What constraints find under `key`: a label, or else what its runner found.
    pub fn fact(&self, key: &str) -> Option<Cow<'_, str>> {
        let found = || self.assessment.as_ref().and_then(|found| found.fact(key));
        let number = match key {
            "cap.cpu" => self.capacity().cpu_millis,
            "cap.memory" => self.capacity().memory_bytes,
            "cap.gpu" => self.capacity().gpus,
            _ => return self.labels.get(key).or_else(found).map(Cow::from),
        };
        Some(number.to_string().into())
    }

    /// The name of its machine, if a label or its runner gives one.
    pub fn machine(&self) -> Option<&str> {
        let reported = || self.assessment.as_ref()?.machine.as_deref();
        self.labels.get(MACHINE_KEY).or_else(reported)
    }

    /// Whether no runner has opened a session in this container yet.
    pub fn waits_for_runner(&self) -> bool {
        matches!(self.state, ContainerState::Candidate | ContainerState::Registered)
    }

    /// Whether it waits for a runner, and none has joined for it that is yet to open its first session.
    pub fn is_unclaimed(&self) -> bool {
        self.waits_for_runner() && (!self.enrolled || self.starts.last != 0)
    }

    /// Forgets its place on an engine, and what only that engine could tell.
    pub fn leave_engine(&mut self) {
        self.engine = None;
        self.engine_name = None;
        self.image = None;
        self.networks = Networks::default();
        self.health = HealthStatus::Unchecked;
        self.labels.engine = Labels::default();
        self.labels.left_out = 0;
    }

    /// Takes over the place of another record on its engine, with what that engine told there.
    pub fn take_place_of(&mut self, other: &Self) {
        self.engine = other.engine.clone();
        self.engine_name = other.engine_name.clone();
        self.image = other.image.clone();
        self.networks = other.networks.clone();
        self.health = other.health;
        self.labels.engine = other.labels.engine.clone();
        self.labels.left_out = other.labels.left_out;
    }

    /// From when on its record is of no use, if it is `stopped` for so long then; never while an operator's word
    /// stands in it.
    pub fn forgotten_at(&self, after: Duration) -> Option<Timestamp> {
        let kept = self.cordoned.is_some() || !self.labels.operator.is_empty();
        (self.state == ContainerState::Stopped && !kept).then(|| self.since.after(after))
    }
}
