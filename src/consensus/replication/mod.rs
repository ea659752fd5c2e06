//! Replicates the log between managers: proposals, linearizable reads, Raft's RPCs and snapshot transfer.

pub(super) mod append;
#[cfg(feature = "planted")]
pub(super) mod injected_bugs;
pub(super) mod network;
pub(super) mod proposer;
mod queues;
pub(super) mod reads;
pub(super) mod requests;
pub(super) mod route;
pub(super) mod rpc;
pub(super) mod runtime;
pub(super) mod shared_read;
pub(super) mod snapshot_lane;
mod submit;
pub(super) mod terms;
