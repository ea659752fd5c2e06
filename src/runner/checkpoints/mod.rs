//! Uploads agents' checkpoints (their saved state) to a manager, and downloads the latest one before an agent starts.

pub(super) mod checkpoint;
pub(super) mod directory;
mod freeze;
mod snapshot;
pub(super) mod transfer;
