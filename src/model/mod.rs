//! Quorate's data model: typed ids, names, labels and the objects of the cluster state.
//!
//! These types are plain data and do not read a clock, a file or the network. Host name resolution is the only exception. The
//! module imports no other layer of this crate, so every layer, and any external tool, can share the same types.

mod adoption;
mod agent;
mod assessment;
mod authority;
mod blob;
mod blob_owner;
mod breaker;
mod capacity;
mod causes;
mod checkpoint;
mod cidr;
mod condition;
mod config;
mod constraints;
mod container;
mod container_labels;
mod deprecated;
#[cfg(feature = "program")]
pub mod digest;
mod discovery;
#[cfg(feature = "program")]
pub(crate) mod dns;
mod engine;
mod event;
mod exec;
#[cfg(test)]
pub(crate) mod golden;
pub mod hangup;
mod health;
pub mod hub;
mod id;
mod input;
mod label;
mod manager;
mod migration;
mod name;
mod name_pattern;
pub mod named;
mod nearest;
mod neighbours;
mod network;
#[cfg(feature = "planted")]
pub mod next;
mod object;
mod output;
mod pin;
mod placement;
mod policy;
mod pool;
mod proxy;
mod replicas;
mod report;
mod rollout;
mod sample;
mod schema;
mod selector;
mod separation;
pub mod session;
mod spec;
mod spec_check;
mod start;
mod stream;
pub mod text;
mod time;
mod token;
#[cfg(feature = "program")]
pub(crate) mod unknown;
mod versions;
mod windows;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use adoption::*;
pub use agent::*;
pub use assessment::*;
pub use authority::*;
pub use blob::*;
pub use blob_owner::*;
pub use breaker::*;
pub use capacity::*;
pub use causes::*;
pub use checkpoint::*;
pub use cidr::*;
pub use condition::*;
pub use config::*;
pub use constraints::*;
pub use container::*;
pub use container_labels::*;
pub use deprecated::*;
pub use discovery::*;
pub use engine::*;
pub use event::*;
pub use exec::*;
pub use health::*;
pub use id::*;
pub use input::*;
pub use label::*;
pub use manager::*;
pub use migration::*;
pub use name::*;
pub use name_pattern::*;
pub use nearest::*;
pub use neighbours::*;
pub use network::*;
pub use object::*;
pub use output::*;
pub use pin::*;
pub use placement::*;
pub use policy::*;
pub use pool::*;
pub use proxy::*;
pub use replicas::*;
pub use rollout::*;
pub use sample::*;
pub use selector::*;
pub use separation::*;
pub use spec::*;
pub use spec_check::*;
pub use start::*;
pub use stream::*;
pub use time::*;
pub use token::*;
pub use versions::*;
pub use windows::*;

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

    /// The word for one of them.
    pub const fn word(self) -> &'static str {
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
