//! The runner's lease: a time-limited permission to run exclusive agents (those that must never run twice at once).
//!
//! Each heartbeat that the managers acknowledge renews the lease. When it expires, these agents are stopped.

pub(super) mod boot_instant;
pub(super) mod deadline;
pub(super) mod fence;
pub(super) mod lease;
