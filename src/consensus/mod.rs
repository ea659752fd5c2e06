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

mod cluster;
mod core;
mod deprecated;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
pub mod log_store;
mod metrics;
mod replication;
pub mod snapshot_store;
mod start;
mod storage;
#[cfg(test)]
mod tests;
mod types;

#[cfg(test)]
pub(crate) use self::storage::tables::TableWatches;
pub use self::{
    cluster::{
        bootstrap::BootstrapMode,
        clocks::Clock,
        recovery::Remains,
        status::{Fatal, Halt},
        vitals::Vitals,
    },
    deprecated::*,
    error::{MembershipError, ProposeError, ReadError},
    handle::{Consensus, DEADLINE, Leadership, MAX_PROPOSAL_BYTES, ManagerStatus, Status},
    replication::{requests::AskFetching, runtime::Runtime},
    start::{Options, RaftSettings, Running, StartError, Stores},
    storage::pressure::{Gauge, Level, Levels},
    types::TypeConfig,
};
