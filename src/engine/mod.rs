//! Docker Engines: watching their containers, and making those of pools. The only user of bollard.
//!
//! An engine may lie, and so may what answers in its place. Each answer has a bound on its bytes, on its elements and on what
//! is made of them ([`connection::query`], [`connection::responses`]); its words go no further than the log ([`connection::error`]); and what a runner says of its
//! container is looked up in that container ([`adoption::proof`]).
//!
//! What an engine says is proof only when it says it: an engine that hangs, answers nonsense or goes
//! away says nothing about its containers, and is reported as unreachable, never as empty. So is another
//! engine under the same address: an engine is its own id.
//!
//! An event only has the engine asked about the container, because it may arrive late; the answer says what is
//! so since the question. That a container has ended is proven by such an answer, or by its removal, after which it
//! never runs again; not by a list, which may be older than it looks or lack what is there.
//!
//! No event is missed between the list and the stream: the stream is opened first, begins a minute before
//! and stays open while the list is read, the list is read again shortly after, and then every 30 s. An event that
//! arrives while a list is under way is newer than the list, and wins.

mod adoption;
mod connection;
mod last_poll;
mod networks;
mod observed;
mod pools;
mod watch;

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

pub use self::adoption::adopt;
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
use crate::model::Found;

/// What the watcher of one engine has to tell.
#[derive(Debug, Clone)]
pub enum EngineNews {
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
        found: Vec<Found>,
        /// The engine's ids of containers of which the list says nothing, in particular not that they are gone:
        /// something happened to them since, or they are in a state that is not known here.
        untold: BTreeSet<String>,
    },
    /// The engine was asked about one labelled container.
    Told {
        /// Before it was asked: the answer shows this moment or a later one.
        asked_at: Instant,
        /// The container then.
        found: Found,
    },
    /// A labelled container was removed, and never runs again.
    Removed {
        /// As it was.
        found: Found,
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
