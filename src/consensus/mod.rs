//! Raft, its log, its snapshots, and what it asks other managers. The only user of openraft and sled.
//!
//! The rest of the program sees one handle, [`Consensus`]: propose a command, read the state
//! (linearizable or as it is here), watch it change, ask who leads. What lies behind it:
//!
//! - a proposal goes to the proposer, which drains what waits into one batch and hands it to the
//!   local raft core on the leader, or to the leader in one frame from anywhere else;
//! - a linearizable read joins the next ReadIndex round, which all reads waiting on this manager
//!   share, and then waits until the local state has applied that index;
//! - apply publishes an immutable [`State`] after each batch: readers never block it.

mod append;
mod bootstrap;
mod clocks;
mod core;
mod deprecated;
mod durable;
mod error;
mod fetching;
mod finalize;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
pub mod log_store;
mod membership;
mod metrics;
mod network;
#[cfg(feature = "planted")]
mod planted;
mod proposer;
mod questions;
mod queues;
mod reads;
mod recovery;
mod room;
mod rpc;
mod runtime;
mod seed;
mod snapshot_lane;
pub mod snapshot_store;
mod start;
mod state_machine;
mod status;
mod step_down;
mod tables;
mod terms;
#[cfg(test)]
mod tests;
mod trim;
mod turns;
mod types;
mod vitals;

#[cfg(test)]
pub(crate) use self::tables::TableWatches;
pub use self::{
    bootstrap::BootstrapMode,
    clocks::Clock,
    deprecated::*,
    error::{MembershipError, ProposeError, ReadError},
    handle::{Consensus, DEADLINE, Leadership, MAX_PROPOSAL_BYTES, ManagerStatus, Status},
    questions::AskFetching,
    recovery::Remains,
    room::{Gauge, Level, Levels},
    runtime::Runtime,
    start::{Options, RaftSettings, Running, StartError, Stores},
    status::{Fatal, Halt},
    types::TypeConfig,
    vitals::Vitals,
};
