//! The endpoints that move agents' replicas between containers: migrate a replica, drain a container, or rebalance the load.

pub(super) mod drains;
pub(super) mod migrate;
pub(super) mod rebalance;
