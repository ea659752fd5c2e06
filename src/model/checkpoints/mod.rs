//! Checkpoints, which are the saved state of agents' replicas, and the blobs (files outside the Raft log) that
//! store checkpoints and large messages.

pub(super) mod blob;
pub(super) mod blob_owner;
pub(super) mod checkpoint;
pub(super) mod conflicts;
pub mod digest;
pub(super) mod files;
pub(super) mod history;
pub(super) mod image;
pub mod save;
mod scratch;
