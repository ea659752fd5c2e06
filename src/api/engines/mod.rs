//! The endpoints for Docker Engines, their networks, network scans (searches for runners that have not joined the cluster)
//! and pools (containers that Quorate creates on demand).

pub(super) mod discovery;
pub(super) mod images;
pub(super) mod networks;
pub(super) mod pools;
pub(super) mod registry;
