//! Applies committed entries to the state, schedules snapshots and log compaction, and monitors free disk space and memory.

pub(super) mod durable;
pub(super) mod pressure;
pub(super) mod replay_cost;
pub(super) mod snapshot_scheduler;
pub(super) mod state_machine;
pub(super) mod tables;
pub(super) mod trim;
