//! Containers and their runners: labels, capacity, host information, resource usage, and the protocol of sessions (runners'
//! connections to managers).

pub(super) mod capacity;
pub(super) mod container;
pub(super) mod host_info;
pub(super) mod incarnation;
pub(super) mod isolation;
pub(super) mod labels;
mod list_changes;
mod runner_version;
pub(super) mod sample;
pub mod session;
mod use_counts;
