//! Raft consensus: the replicated log, its snapshots, and the Raft requests between managers.
//!
//! This is the only module that uses openraft and sled. The rest of the program uses one handle, [`Consensus`], to propose
//! a command, read the state (linearizably or from the local copy), watch it for changes, and find the leader.
//!
//! - Pending proposals are combined into one batch. The leader passes the batch to its local Raft core, and any other
//!   manager forwards it to the leader in one frame.
//! - A linearizable read joins the next ReadIndex round, which all pending reads on this manager share, and then waits
//!   until the local state has applied that index.
//! - An immutable [`State`] is published after each applied batch, so readers never block the state machine.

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
