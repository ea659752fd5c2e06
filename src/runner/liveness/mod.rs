//! Leases: stops exclusive agents when the managers no longer acknowledge the runner's heartbeats, so that two copies never run at once.

pub(super) mod boot_instant;
pub(super) mod deadline;
pub(super) mod fence;
pub(super) mod lease;
