//! Containers and their runners: labels, capacity, host facts, resource usage and the session protocol.

pub(super) mod capacity;
pub(super) mod container;
pub(super) mod host_info;
pub(super) mod incarnation;
pub(super) mod isolation;
pub(super) mod labels;
pub(super) mod sample;
pub mod session;
