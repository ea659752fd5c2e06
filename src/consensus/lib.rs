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
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `consensus` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `peers` | connections and RPCs between managers | |
//! | `consensus` | Raft, its log and its snapshots; the only user of openraft and sled | `peers` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

mod cluster;
mod core;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
pub mod log_store;
mod metrics;
pub mod peers;
mod replication;
pub mod snapshot_store;
mod start;
mod storage;
#[cfg(test)]
mod tests;
mod types;

use quorate_model::{self as model, command, errors};
use quorate_runtime::{task, telemetry, wire};
use quorate_state as state;

pub use self::storage::tables::TableWatches;
pub use self::{
    cluster::{
        bootstrap::BootstrapMode,
        clocks::Clock,
        recovery::RecoveredState,
        status::{Fatal, Halt},
        vitals::Vitals,
    },
    error::{MembershipError, ProposeError, ReadError},
    handle::{Consensus, DEADLINE, Leadership, MAX_PROPOSAL_BYTES, ManagerStatus, Status},
    replication::{requests::FetchStatusRequest, runtime::Runtime, shared_read::SharedRead},
    start::{Options, RaftSettings, Running, StartError, Stores},
    storage::pressure::{Level, Levels, ResourceProbe},
    types::TypeConfig,
};
use crate::errors::consensus as error;
