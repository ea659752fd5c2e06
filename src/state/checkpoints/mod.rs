//! Records checkpoints (the saved state of agents' replicas), the blobs (files outside the Raft log) that they reference, and
//! blobs of which no manager has an intact copy.

mod checkpoint;
mod chunks;
pub(super) mod folds;
pub(super) mod going_back;
mod history;
mod holders;
pub(super) mod inline;
pub(crate) mod lost_blobs;
mod reboots;
mod relays;
mod restore;
pub(super) mod restore_points;
pub(super) mod saves;
mod unsaved;
