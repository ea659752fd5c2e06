//! Uploads agents' checkpoints (their saved state) to a manager, and downloads the latest one before an agent starts.

pub(super) mod checkpoint;
pub(super) mod directory;
mod download;
pub(super) mod flush;
pub(super) mod freeze;
pub(super) mod marker;
pub(super) mod ownership;
mod restore;
mod retry;
pub(super) mod save;
mod snapshot;
mod spool;
pub(super) mod store;
pub(super) mod transfer;
pub(super) mod unused;
