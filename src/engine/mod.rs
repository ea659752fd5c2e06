//! The Docker Engine client, which watches containers and creates the containers of pools.
//!
//! This is the only module that uses bollard.
//!
//! An engine, or whatever responds at its address, is not trusted. Each response is limited in bytes, in elements and in decoded
//! size. An engine's error text goes only to the manager's log. A runner's claim about its container is verified inside that
//! container.
//!
//! Only an explicit response counts as evidence. An engine that hangs, sends invalid responses or disconnects is reported as
//! unreachable, never as empty. The same applies to a different engine at the same address: an engine is identified by its id.
//!
//! Events may arrive late, so an event only triggers an inspection of the container. The response describes a state no older than
//! the request. A container's exit is proven by such a response, or by its removal, after which it can never run again. A
//! container list proves nothing, because it may be stale or incomplete.
//!
//! No event is lost between the list and the event stream. The stream is opened first, starts one minute in the past, and stays
//! open while the list is read. The list is read again shortly afterwards, and then every 30 s. An event that arrives while a
//! list request is in progress is newer than the list and takes precedence.

mod adoption;
mod connection;
mod deprecated;
mod last_poll;
mod networks;
mod observed;
mod pools;
mod watch;

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

pub use self::adoption::adopt;
pub use self::deprecated::*;
pub use self::{
    adoption::{
        program::{Program, ProgramError},
        proof::ProofError,
    },
    connection::{
        access::{Endpoint, EngineAccess, Relay},
        transport::Stream,
    },
    networks::{EngineCallError, EngineNetwork, NewNetwork},
    pools::{PoolEngine, PoolError, RegistryLogin},
    watch::watch,
};
use crate::model::ObservedContainer;

/// What the watcher of one engine has to tell.
#[derive(Debug, Clone)]
pub enum EngineEvent {
    /// It was not known which engine this is, and it has said so. All that follows is told by the engine with
    /// this id.
    Met {
        /// The engine's own id.
        own_id: String,
    },
    /// All labelled containers the engine has.
    Listed {
        /// Before the engine was asked: the list shows this moment or a later one.
        asked_at: Instant,
        /// How long the engine took to answer nothing at all, before that.
        round_trip: Duration,
        /// The containers, without those of `untold`.
        found: Vec<ObservedContainer>,
        /// The engine's ids of containers of which the list says nothing, in particular not that they are gone:
        /// something happened to them since, or they are in a state that is not known here.
        untold: BTreeSet<String>,
    },
    /// The engine was asked about one labelled container.
    Told {
        /// Before it was asked: the answer shows this moment or a later one.
        asked_at: Instant,
        /// The container then.
        found: ObservedContainer,
    },
    /// A labelled container was removed, and never runs again.
    Removed {
        /// As it was.
        found: ObservedContainer,
    },
    /// The engine does not answer, or nothing that makes sense. Its containers are unknown.
    Unreachable {
        /// Why, for a person to act on.
        reason: String,
    },
}

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod fake_tests;
#[cfg(test)]
mod tests;
