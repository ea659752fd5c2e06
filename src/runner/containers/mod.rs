//! The runner's own container: detects its capabilities, measures resource usage, and identifies this runner process to the managers.

pub(super) mod drain;
pub(super) mod engine_proof;
pub(super) mod host_info;
pub(super) mod incarnation;
pub(super) mod inspection;
mod interpreters;
mod platform;
pub(super) mod sampler;
pub(super) mod termination_log;
