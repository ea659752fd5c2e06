//! The commands that move replicas between containers: migrate, drain and rebalance.

pub(super) mod drain;
pub(super) mod migration;
