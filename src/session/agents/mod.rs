//! Sends each runner its desired placements, and queues the status reports that it returns.

pub(super) mod desired;
pub(super) mod list;
pub(super) mod reports;
