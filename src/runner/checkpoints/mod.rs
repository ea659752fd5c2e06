//! Uploads agents' checkpoints (their saved state) to a manager, and downloads the latest one before an agent starts.

pub(super) mod checkpoint;
mod transfer;
