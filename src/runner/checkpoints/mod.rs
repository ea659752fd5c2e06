//! Uploads the checkpoints that agents save, and downloads the latest one before an agent starts.

pub(super) mod checkpoint;
mod transfer;
