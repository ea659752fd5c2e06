//! The runner's session with a manager: connecting, reconnecting, receiving the desired placements and reporting their status.

pub(super) mod link;
pub(super) mod list;
pub mod pace;
pub(super) mod reports;
pub(super) mod session;
