//! Manages the Raft group: bootstrap, membership changes, leadership transfer, version upgrades and recovery from a lost quorum.

mod address;
pub(super) mod bootstrap;
pub(super) mod clocks;
pub(super) mod early_election;
mod fetching;
pub(super) mod finalize;
pub(super) mod membership;
pub(super) mod recovery;
pub(super) mod role;
mod seed;
pub(super) mod status;
pub(super) mod step_down;
pub(super) mod upkeep;
pub(super) mod vitals;
