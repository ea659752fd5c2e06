//! The choices that a spec makes: where an agent goes, and what happens to its process.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Container, ContainerId, EngineId, Name, encoding::named::named};

/// Whether an agent is meant to end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentKind {
    /// It runs until it is stopped.
    #[default]
    Service,
    /// It does its work and ends. Its exit code is kept.
    Job,
}

/// How a container is chosen among those that fit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// The container with the smallest share of its resources in use.
    #[default]
    LeastLoaded,
    /// The container with the largest share of its resources in use (bin packing): others stay free for
    /// agents that need much.
    ResourceFit,
    /// The container that was given an agent longest ago.
    RoundRobin,
    /// The container with the fewest capabilities: special ones stay free for agents that need them.
    CapabilityMatch,
    /// The container closest to the agents in `affinity`, or to the agent's other replicas if that is empty.
    Affinity,
    /// The container with the fewest replicas of this agent.
    Spread,
}

/// What the runner does when the agent's process ends by itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// Start it again, with growing pauses. For a job this means `never`.
    #[default]
    Always,
    /// Start it again unless it exited with 0.
    OnFailure,
    /// Leave it.
    Never,
}

/// What may happen while the agent's container can't be reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DisconnectPolicy {
    /// At no moment do two copies act: it is replaced only once the old copy is proven unable to.
    #[default]
    Exclusive,
    /// Replaced as soon as its container is lost; two copies may overlap.
    AtLeastOnce,
}

/// What happens to output that comes faster than it is kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutputPolicy {
    /// The agent's writes wait. Nothing is lost.
    #[default]
    Block,
    /// It is dropped, and the log says how much.
    Drop,
}

/// Where an agent reaches its local API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LocalApi {
    /// At the Unix socket that `QUORATE_API_SOCKET` names.
    #[default]
    Socket,
    /// At the address on loopback that `QUORATE_API_URL` names.
    Loopback,
}

/// A signal that a process can be sent.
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

/// Replicas to be close to, or to keep away from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Affinity {
    /// Whose replicas; the agent's own when absent.
    #[serde(default)]
    pub agent: Option<Name>,
    /// What counts as one place: `container`, `engine`, or the key of a label such as `zone`.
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
            label => container.labels.get(label).map(Self::Label),
        };
        known.unwrap_or(Self::Unknown)
    }
}
