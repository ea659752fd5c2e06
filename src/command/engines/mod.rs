//! Commands for Docker Engines, network scans and container pools.

pub(super) mod discovery;
pub(super) mod engine;
pub(super) mod pool;
