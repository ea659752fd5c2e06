//! Commands for Docker Engines, network scans (searches for runners that have not joined the cluster) and pools (containers that
//! Quorate creates on demand).

pub(super) mod discovery;
pub(super) mod engine;
pub(super) mod pool;
