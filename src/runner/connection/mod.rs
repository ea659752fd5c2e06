//! The runner's session (its connection to a manager): connecting, reconnecting, receiving the desired placements (the replicas
//! that this container should run) and reporting their status.

pub(super) mod last_session;
pub(super) mod link;
pub(super) mod list;
pub mod pace;
pub(super) mod reason;
pub(super) mod reports;
pub(super) mod session;
