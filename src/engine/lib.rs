//! The Docker Engine client, which watches containers and creates the containers of pools (sets that Quorate grows on demand).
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
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

mod adoption;
mod connection;
mod images;
mod last_poll;
mod networks;
mod observed;
mod pools;
mod project_network;
mod seeds;
mod services;
mod shared_network;
mod switches;
mod unsaved;
mod watch;

use std::{collections::BTreeSet, time::Duration};

use quorate_model::{self as model, errors};
use quorate_runtime::{backoff, destinations, rate_limit, task, wire};
use quorate_security as security;
use tokio::time::Instant;

pub use self::adoption::adopt;
pub use self::images::{ImageFile, UnusedUploads, digest_in};
pub use self::{
    adoption::{
        program::{Program, ProgramError},
        proof::ProofError,
    },
    connection::{
        access::{Endpoint, EngineAccess, Relay},
        transport::Stream,
    },
    images::PullFailure,
    networks::{EngineCallError, EngineNetwork, NewNetwork},
    pools::{PoolEngine, PoolError, RegistryLogin},
    watch::watch,
};
use crate::model::ObservedContainer;

/// An update from the watcher of one engine.
#[derive(Debug, Clone)]
pub enum EngineEvent {
    /// The engine's id was unknown, and the engine has now reported it. All later events come from the engine with this id.
    Met {
        /// The engine's own id.
        own_id: String,
    },
    /// A list of all labelled containers on the engine.
    Listed {
        /// The time just before the request. The list reflects this time or a later one.
        asked_at: Instant,
        /// The round-trip time of an empty request that preceded the list.
        round_trip: Duration,
        /// The containers, except those in `untold`.
        found: Vec<ObservedContainer>,
        /// The ids of containers about which the list proves nothing, in particular not that they are gone: they have
        /// changed since the request, or their state is not recognized.
        untold: BTreeSet<String>,
    },
    /// The result of inspecting one labelled container.
    Told {
        /// The time just before the request. The response reflects this time or a later one.
        asked_at: Instant,
        /// The container's state at that time.
        found: ObservedContainer,
    },
    /// A labelled container was removed, and can never run again.
    Removed {
        /// The container's last state.
        found: ObservedContainer,
    },
    /// The engine does not respond, or its responses are invalid. The state of its containers is unknown.
    Unreachable {
        /// The reason, as a message that the user can act on.
        reason: String,
    },
}

#[cfg(any(test, feature = "test-util"))]
pub mod fake;
#[cfg(test)]
mod fake_tests;
#[cfg(test)]
mod tests;
