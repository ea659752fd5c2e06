//! Docker Engines and the ways to get containers: network scans, adoption and pools.

pub(super) mod adoption;
pub(super) mod cidr;
pub(super) mod discovery;
pub(super) mod engine;
pub(super) mod network;
pub(super) mod pool;
