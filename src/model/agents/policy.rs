//! The choices that a spec makes: where an agent goes, and what happens to its process.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Container, ContainerId, EngineId, Name, encoding::named::named};

/// Whether an agent runs indefinitely or to completion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentKind {
    /// The agent runs until it is stopped.
    #[default]
    Service,
    /// The agent runs to completion. Its exit code is recorded.
    Job,
}

/// The strategy for choosing among the containers that can host an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// The container with the smallest share of its resources in use.
    #[default]
    LeastLoaded,
    /// The container with the largest share of its resources in use (bin packing). This keeps other containers free for large
    /// agents.
    ResourceFit,
    /// The container that least recently received an agent.
    RoundRobin,
    /// The container with the fewest capabilities. This keeps specialized containers free for agents that need them.
    CapabilityMatch,
    /// The container closest to the agents in `affinity`, or to the agent's other replicas if that is empty.
    Affinity,
    /// The container with the fewest replicas of this agent.
    Spread,
}

/// What the runner does when the agent's process exits on its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// Restart the process, with increasing delays. A job that exits is not restarted.
    #[default]
    Always,
    /// Restart the process unless it exited with code 0.
    OnFailure,
    /// Do not restart the process. A job also becomes `at_most_once`.
    Never,
}

/// How an agent is replaced when its container is unreachable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DisconnectPolicy {
    /// Two copies never act at once: a replica is replaced only when the old copy is guaranteed to be unable to act.
    #[default]
    Exclusive,
    /// A replica is replaced as soon as its container is lost, so two copies may overlap.
    AtLeastOnce,
}

/// What happens when an agent writes output faster than it can be stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutputPolicy {
    /// The agent's writes block. No output is lost.
    #[default]
    Block,
    /// The excess output is dropped, and the log records how much.
    Drop,
}

/// How an agent connects to its local API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LocalApi {
    /// Through the Unix socket in `QUORATE_API_SOCKET`.
    #[default]
    Socket,
    /// Through the loopback address in `QUORATE_API_URL`.
    Loopback,
}

/// A signal that can be sent to a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum ProcessSignal {
    /// SIGTERM.
    #[default]
    Term,
    /// SIGINT.
    Int,
    /// SIGHUP.
    Hup,
    /// SIGQUIT.
    Quit,
    /// SIGUSR1.
    Usr1,
}

/// An affinity or anti-affinity rule: the replicas to be placed near to, or away from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Affinity {
    /// The agent whose replicas the rule refers to. Defaults to this agent.
    #[serde(default)]
    pub agent: Option<Name>,
    /// The topology domain that counts as one location: `container`, `engine`, or a label key such as `zone`.
    #[serde(default = "by_container")]
    #[schema(default = by_container, min_length = 1, max_length = 128, pattern = "^[A-Za-z0-9._/-]+$")]
    pub by: String,
}

named!(Affinity, omit & ["agent"]);

fn by_container() -> String {
    Domain::CONTAINER.to_owned()
}

/// Containers that count as one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Domain<'a> {
    /// One container.
    Container(ContainerId),
    /// Those of one engine.
    Engine(EngineId),
    /// Those with one value of a label.
    Label(&'a str),
    /// Those without an engine, or without the label. Nobody knows that they are apart.
    Unknown,
}

impl<'a> Domain<'a> {
    /// The word by which each container is a place of its own.
    pub const CONTAINER: &'static str = "container";

    /// Where a container belongs, by a word of [`Affinity::by`].
    pub fn of(container: &'a Container, by: &str) -> Self {
        let known = match by {
            Self::CONTAINER => Some(Self::Container(container.id)),
            "engine" => container.engine.as_ref().map(|place| Self::Engine(place.engine)),
            crate::MACHINE_KEY => container.machine().map(Self::Label),
            label => container.labels.get(label).map(Self::Label),
        };
        known.unwrap_or(Self::Unknown)
    }

    /// The containers that fail together with this one. Without a machine's name, its engine stands in, or else the container.
    pub fn machine_of(container: &'a Container) -> Self {
        let engine = || container.engine.as_ref().map(|place| Self::Engine(place.engine));
        let known = container.machine().map(Self::Label).or_else(engine);
        known.unwrap_or(Self::Container(container.id))
    }
}
