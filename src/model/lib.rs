//! Quorate's data model: typed ids, names, labels and the objects of the cluster state.
//!
//! These types are plain data and do not read a clock, a file or the network. The module imports no other layer, so every
//! layer, and any external tool, can share the same types.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `model` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `failpoints` | crash points for tests; empty without the `failpoints` feature | |
//! | `injected_bugs` | deliberate bugs that the tests must catch; empty without the `planted` feature | |
//! | `model` | the data types of all objects | |
//! | `command` | the commands of the Raft log, with their outcomes and rejections | `model` |
//! | `errors` | the errors of consensus and of engines, which `http` converts to responses | `model` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
pub mod failpoints;
#[macro_use]
pub mod injected_bugs;
mod access;
mod agents;
mod bundles;
mod checkpoints;
mod cluster;
pub mod command;
mod configs;
mod containers;
mod encoding;
mod engines;
pub mod errors;
mod gateway;
pub mod hangup;
pub mod hub;
mod last_deploy;
mod liveness;
mod migrations;
mod primitives;
mod reasons;
mod streams;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::access::role;
pub use self::checkpoints::digest;
pub use self::checkpoints::save;
#[cfg(feature = "planted")]
pub use self::cluster::next;
pub use self::containers::session;
#[cfg(any(test, feature = "test-util"))]
pub use self::encoding::golden;
pub use self::encoding::named;
pub use self::encoding::unknown;
pub use self::encoding::{DecodeError, EncodeError};
pub use self::primitives::text;
pub use access::authority::*;
pub use access::code_flow::*;
pub use access::grant::NamespaceGrant;
pub use access::namespace::*;
pub use access::pin::*;
pub use access::sso::*;
pub use access::token::*;
pub use agents::agent::*;
pub use agents::constraints::*;
pub use agents::dependency::*;
pub use agents::emergency::*;
pub use agents::health::*;
pub use agents::placement::*;
pub use agents::policy::*;
pub use agents::ports::*;
pub use agents::replicas::*;
pub use agents::rollout::*;
pub use agents::schedule::*;
pub use agents::sleep::*;
pub use agents::spec::validation::*;
pub use agents::spec::*;
pub use agents::sync::MOVE_AFTER_SECONDS;
pub use bundles::*;
pub use checkpoints::blob::*;
pub use checkpoints::blob_owner::*;
pub use checkpoints::checkpoint::*;
pub use checkpoints::conflicts::*;
pub use checkpoints::files::*;
pub use checkpoints::image::*;
pub use checkpoints::save::WentBack;
pub use cluster::backups::*;
pub use cluster::event::*;
pub use cluster::manager::*;
pub use cluster::neighbours::*;
pub use cluster::settings::*;
pub use cluster::telemetry::*;
pub use cluster::versions::*;
pub use configs::config::*;
pub use configs::input::*;
pub use configs::secret_env::*;
pub use containers::capacity::*;
pub use containers::container::*;
pub use containers::host_info::*;
pub use containers::incarnation::*;
pub use containers::isolation::*;
pub use containers::labels::*;
pub use containers::sample::*;
pub use engines::adoption::*;
pub use engines::cidr::*;
pub use engines::discovery::*;
pub use engines::engine::*;
pub use engines::exact_image::*;
pub use engines::images::*;
pub use engines::mount::*;
pub use engines::network::*;
pub use engines::observed::*;
pub use engines::pool::*;
pub use engines::project::*;
pub use engines::service::*;
pub use gateway::*;
pub use last_deploy::*;
pub use liveness::breaker::*;
pub use liveness::timeouts::*;
pub use migrations::*;
pub use primitives::error_chain::*;
pub use primitives::id::*;
pub use primitives::label::*;
pub use primitives::name::*;
pub use primitives::name_pattern::*;
pub use primitives::object::*;
pub use primitives::precondition::*;
pub use primitives::selector::*;
pub use primitives::suggestion::*;
pub use primitives::time::*;
pub use reasons::{MAX_REPLICA_REASON, StatusDetails, sentences};
pub use streams::exec::*;
pub use streams::output::*;
pub use streams::proxy::*;
pub use streams::stream::*;

/// The log index of an entry: versions, epochs and event numbers are all revisions.
pub type Revision = u64;

// Stored in logs and snapshots: add new variants at the end.
/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ObjectKind {
    /// A config.
    Config,
    /// A container.
    Container,
    /// An agent.
    Agent,
    /// An engine.
    Engine,
    /// An API token.
    Token,
    /// A join token.
    JoinToken,
    /// The cluster itself: its identity and its managers.
    Cluster,
    /// A network scan and its findings.
    Scan,
    /// The circuit breaker.
    Breaker,
    /// The assignment of a replica to a container.
    Placement,
    /// A secret.
    Secret,
    /// The saved state of a replica.
    Checkpoint,
    /// The move of a replica to another container.
    Migration,
    /// A pool of containers.
    Pool,
    /// A mailbox in the hub, and its dead letters.
    Mailbox,
    /// A message waiting in a mailbox.
    Message,
}

impl ObjectKind {
    /// All of them, in their order.
    pub const ALL: [Self; 16] = [
        Self::Config,
        Self::Container,
        Self::Agent,
        Self::Engine,
        Self::Token,
        Self::JoinToken,
        Self::Cluster,
        Self::Scan,
        Self::Breaker,
        Self::Placement,
        Self::Secret,
        Self::Checkpoint,
        Self::Migration,
        Self::Pool,
        Self::Mailbox,
        Self::Message,
    ];

    /// The singular display name of this kind.
    pub const fn as_str(self) -> &'static str {
        self.words().0
    }

    /// The word for many of them.
    pub const fn plural(self) -> &'static str {
        self.words().1
    }

    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Config => ("config", "configs"),
            Self::Container => ("container", "containers"),
            Self::Agent => ("agent", "agents"),
            Self::Engine => ("engine", "engines"),
            Self::Token => ("token", "tokens"),
            Self::JoinToken => ("join token", "join tokens"),
            Self::Cluster => ("cluster", "clusters"),
            Self::Scan => ("scan", "scans"),
            Self::Breaker => ("breaker", "breakers"),
            Self::Placement => ("placement", "placements"),
            Self::Secret => ("secret", "secrets"),
            Self::Checkpoint => ("checkpoint", "checkpoints"),
            Self::Migration => ("migration", "migrations"),
            Self::Pool => ("pool", "pools"),
            Self::Mailbox => ("mailbox", "mailboxes"),
            Self::Message => ("message", "messages"),
        }
    }
}
