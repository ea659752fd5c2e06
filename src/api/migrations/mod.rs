//! The endpoints that move replicas between containers: migrate, drain and rebalance.

pub(super) mod drains;
pub(super) mod migrate;
pub(super) mod rebalance;
