//! The commands that change the replicated state, with their outcomes and rejections.
//!
//! A [`Proposal`] is the content of a log entry. The proposer fixes everything nondeterministic in it (ids, time, random
//! secrets), so that applying it is a pure function of the state and the entry. A [`Rejection`] is an ordinary result: the state
//! machine decides it in log order, and it is the same on every manager.

mod access;
mod agents;
mod bundles;
mod certificates;
mod checkpoints;
mod cluster;
mod configs;
mod containers;
mod engines;
mod hub;
mod hub_requests;
mod keys;
mod migrations;
mod precondition;

use serde::{Deserialize, Serialize};

pub use access::namespace::*;
pub use access::operation::Operation;
pub use access::principal::*;
pub use access::sso::*;
pub use agents::*;
pub use bundles::*;
pub use certificates::*;
pub use checkpoints::*;
pub use cluster::*;
pub use configs::config::*;
pub use configs::secret::*;
pub use containers::*;
pub use engines::discovery::*;
pub use engines::engine::*;
pub use engines::pool::*;
pub use hub::*;
pub use keys::*;
pub use migrations::*;

pub use crate::Precondition;
use crate::{
    AgentId, Checkpoint, ContainerId, EmergencyStopId, EngineId, JoinTokenId, ManagerId, MigrationId,
    ObjectKind, PoolId, Revision, ScanId, Timestamp, TokenId,
};

/// One change, as it stands in the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    /// The proposer's clock; apply makes it monotonic.
    pub at: Timestamp,
    /// Who is behind it, and from where.
    pub by: Principal,
    /// Makes a retry of the same request have one effect and one answer.
    pub key: Option<IdempotencyKey>,
    /// What to do.
    pub command: Command,
}

impl Proposal {
    /// How many bytes it takes in the log and between managers. Admission and batches go by it.
    pub fn bytes(&self) -> usize {
        // What has no form can't be proposed either.
        postcard::serialized_size(self).unwrap_or(usize::MAX)
    }
}

impl std::fmt::Display for Proposal {
    /// For logs: the family and who asked, never the content, which may be a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} command from {}", self.command.family(), self.by)
    }
}

/// An idempotency key, with its token and a hash of its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The token that the key is scoped to. Keys of different tokens never collide.
    pub principal: TokenId,
    /// The `Idempotency-Key` header, at most 128 bytes.
    pub key: String,
    /// The first 8 bytes of a hash of the request. Reusing the key for a different request is rejected.
    pub fingerprint: u64,
}

/// A change, by family.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The cluster itself: identity, managers' ids, tokens, the breaker.
    Cluster(ClusterCommand),
    /// Configs.
    Config(ConfigCommand),
    /// Containers.
    Container(ContainerCommand),
    /// Agents and placements.
    Agent(AgentCommand),
    /// Engines.
    Engine(EngineCommand),
    /// Network scans.
    Discovery(DiscoveryCommand),
    /// Secrets.
    Secret(SecretCommand),
    /// Checkpoints.
    Checkpoint(CheckpointCommand),
    /// Migrations, drains and rebalances.
    Migration(MigrationCommand),
    /// Pools.
    Pool(PoolCommand),
    /// Messages and mailboxes.
    Hub(HubCommand),
    /// Bundles.
    Bundle(BundleCommand),
    /// Namespaces.
    Namespace(NamespaceCommand),
    /// Single sign-on.
    Sso(SsoCommand),
}

impl Command {
    /// The kind of object that its family is about.
    pub fn family(&self) -> ObjectKind {
        match self {
            Self::Cluster(_) | Self::Namespace(_) | Self::Sso(_) => ObjectKind::Cluster,
            Self::Config(_) => ObjectKind::Config,
            Self::Container(_) => ObjectKind::Container,
            Self::Agent(_) | Self::Bundle(_) => ObjectKind::Agent,
            Self::Engine(_) => ObjectKind::Engine,
            Self::Discovery(_) => ObjectKind::Scan,
            Self::Secret(_) => ObjectKind::Secret,
            Self::Checkpoint(_) => ObjectKind::Checkpoint,
            Self::Migration(_) => ObjectKind::Migration,
            Self::Pool(_) => ObjectKind::Pool,
            Self::Hub(_) => ObjectKind::Mailbox,
        }
    }

    /// How many bytes it takes in the log, without those that every proposal has.
    pub fn bytes(&self) -> usize {
        // What has no form can't be proposed either.
        postcard::serialized_size(self).unwrap_or(usize::MAX)
    }

    /// Whether it adds what somebody outside wants to be kept. Where there is no room it is refused; all else goes on.
    pub fn adds(&self) -> bool {
        if let Self::Hub(HubCommand::Batch(ops)) = self {
            return ops
                .iter()
                .any(|(_, op)| matches!(op, HubOp::Send { .. } | HubOp::Commit { .. }));
        }
        matches!(
            self,
            Self::Config(ConfigCommand::Put { .. })
                | Self::Secret(SecretCommand::Put { .. })
                | Self::Hub(HubCommand::Keys(KeyCommand::Put { .. }))
                | Self::Agent(
                    AgentCommand::Deploy { .. }
                        | AgentCommand::Change {
                            change: AgentEdit::Update(_),
                            ..
                        }
                )
                | Self::Checkpoint(CheckpointCommand::Save(SaveCommand::PutInline { .. }))
                | Self::Pool(PoolCommand::Create { .. })
                | Self::Namespace(NamespaceCommand::Put { .. })
                | Self::Sso(SsoCommand::PutRule { .. })
                | Self::Engine(
                    EngineCommand::Add { .. } | EngineCommand::AddSocket { .. } | EngineCommand::Offer { .. }
                )
                | Self::Container(ContainerCommand::Register { .. } | ContainerCommand::Label { .. })
        )
    }

    /// Whether it changes an agent only if that has a [certain generation](Precondition::Generation).
    pub fn is_bound_to_generation(&self) -> bool {
        matches!(
            self,
            Self::Agent(AgentCommand::Change {
                condition: Precondition::Generation(_),
                ..
            })
        )
    }

    /// The cluster version that the command and its contents need. It is not proposed before the cluster is finalized at that
    /// version, because an older manager could not read it, or would lose a part of it. Apply must not depend on this value.
    pub fn since(&self) -> u16 {
        match self {
            Self::Agent(AgentCommand::Change { change, .. }) if self.is_bound_to_generation() => match change
            {
                AgentEdit::Update(spec) => spec.since().max(5),
                _ => 5,
            },
            Self::Cluster(ClusterCommand::Finalize { .. }) => 1,
            Self::Checkpoint(CheckpointCommand::Save(SaveCommand::PutInline { .. })) => 5,
            Self::Cluster(ClusterCommand::SetGatewayPolicy { policy, .. }) if policy.tcp.is_some() => 5,
            // An older manager would offer this client, and its secret, to `quorate login`.
            Self::Sso(SsoCommand::PutRule { spec, .. }) if spec.browser && spec.is_for_callers() => 5,
            Self::Agent(AgentCommand::Report { reports, .. }) if reports.iter().any(|one| one.needs_v5()) => {
                5
            }
            Self::Agent(
                AgentCommand::Deploy { spec, .. }
                | AgentCommand::Change {
                    change: AgentEdit::Update(spec),
                    ..
                },
            ) => spec.since(),
            Self::Migration(MigrationCommand::Begin(wanted)) => wanted.cause.since(),
            #[cfg(feature = "planted")]
            Self::Cluster(ClusterCommand::Newer(_)) => crate::next::SINCE,
            _ => crate::Versions::FLOOR,
        }
    }
}

/// The answer to a proposal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    /// The revision of the entry that had the effect: for a repeated request, the first one's.
    pub revision: Revision,
    /// Whether this repeats an earlier answer to the same idempotency key.
    pub replayed: bool,
    /// What came of it.
    pub result: Result<Outcome, Rejection>,
}

/// What an accepted command did.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Nothing more to say; also the answer to entries that carry no command.
    Done,
    /// A config was written at the reply's revision.
    ConfigPut {
        /// Whether it did not exist before.
        created: bool,
    },
    /// A manager's id was allocated.
    ManagerAllocated(ManagerId),
    /// The runner may have a certificate for this container.
    Enrolled(ContainerId),
    /// An agent was accepted.
    AgentDeployed(AgentId),
    /// Placements: how many were made, and how many no longer fitted the state.
    Placed {
        /// Made at the reply's revision, which is their epoch.
        made: u32,
        /// Refused because the agent or container had changed since the plan.
        refused: u32,
    },
    /// An engine was added.
    EngineAdded(EngineId),
    /// An API token was made. A repeat derives its secret again from this id.
    TokenCreated(TokenId),
    /// A join token was made. A repeat derives its secret again from this id.
    JoinTokenCreated(JoinTokenId),
    /// A scan was asked for.
    ScanAsked(ScanId),
    /// A start of a runner was not admitted, and the record of its container says so.
    NotAdmitted {
        /// Why, for whoever has started it.
        reason: String,
        /// Whether it may be admitted later.
        retry: bool,
    },
    /// This is the latest checkpoint of its replica.
    CheckpointSaved(Checkpoint),
    /// A migration has begun.
    MigrationBegun(MigrationId),
    /// These containers were drained, or undrained.
    Selected(Vec<ContainerId>),
    /// A pool was accepted.
    PoolCreated(PoolId),
    /// What came of each errand of a batch, in their order.
    Errands(Vec<HubOpResult>),
    /// An inbox was written.
    InboxPut {
        /// Whether it did not exist before.
        created: bool,
    },
    /// So many dead letters were sent again, or removed.
    DeadLetters(u32),
    /// The number of messages that a purge has dropped.
    MailboxPurged(u64),
    /// An emergency stop was created or extended.
    EmergencyStopped {
        /// The stop's id.
        id: EmergencyStopId,
        /// The number of agents that match.
        matched: u32,
        /// The number of those agents that were running.
        paused: u32,
    },
    /// An emergency stop was resumed.
    EmergencyResumed {
        /// The number of agents that are resumed.
        resumed: u32,
        /// The number of its agents that another stop covers.
        still_covered: u32,
    },
    /// An operator has replaced the state of a key or a replica.
    StatePut {
        /// The state's new version.
        version: u64,
        /// Whether the key did not exist before.
        created: bool,
    },
    /// A namespace or a rule for single sign-on was written.
    Put {
        /// Whether it did not exist before.
        created: bool,
    },
    /// The outcome of each save of a batch, in their order. Before cluster version 5, the outcome is `Done`.
    Saves(Vec<SaveOutcome>),
}

/// Why a command had no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// There is no such object.
    #[error("there is no {kind} `{name}`")]
    NotFound {
        /// What was looked for.
        kind: ObjectKind,
        /// By which name or id.
        name: String,
    },
    /// The name or id is taken.
    #[error("{kind} `{name}` already exists")]
    Exists {
        /// What exists.
        kind: ObjectKind,
        /// Under which name or id.
        name: String,
    },
    /// The object is not at the version the request expects.
    #[error("precondition failed: the object is {}", .current.map_or("absent".into(), |v| format!("at version {v}")))]
    Condition {
        /// Its version now; `None` when there is none.
        current: Option<Revision>,
    },
    /// The object is in the way of the request; the text says of which and what helps.
    #[error("{0}")]
    Busy(String),
    /// The token is unknown, used up, expired, or for something else.
    #[error("{0}")]
    Refused(String),
    /// A bound of the cluster would be exceeded.
    #[error("{0}")]
    Quota(String),
    /// The idempotency key was used for a different request.
    #[error("this idempotency key was used for a different request: use a new key")]
    KeyReused,
    /// There is no such namespace or rule. The text names it.
    #[error("{0}")]
    Missing(String),
    /// The token's namespaces do not allow the command. The text reveals nothing about objects outside them.
    #[error("{0}")]
    Forbidden(String),
}
