//! The endpoints for Docker Engines, their networks, network scans and container pools.

pub(super) mod discovery;
pub(super) mod networks;
pub(super) mod pools;
pub(super) mod registry;
