//! Uploads agents' checkpoints (their saved state) to a manager, and downloads the latest one before an agent starts.

pub(super) mod checkpoint;
pub(super) mod directory;
pub(super) mod flush;
mod freeze;
mod marker;
mod ownership;
mod save;
mod snapshot;
pub(super) mod store;
pub(super) mod transfer;
pub(super) mod unused;
