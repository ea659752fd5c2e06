//! Forwards runners' heartbeats to the leader in batches, and measures round-trip times.

pub(super) mod echo;
pub(super) mod fan_in;
pub(super) mod heartbeats;
