//! Request and response types for network scans, engine networks and pools.

pub(super) mod discovery;
pub(super) mod network;
pub(super) mod pool;
