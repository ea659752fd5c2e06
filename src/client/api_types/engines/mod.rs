//! Request and response types for network scans (searches for runners that have not joined the cluster), Docker networks and
//! pools (containers that Quorate creates on demand).

pub(super) mod discovery;
pub(super) mod network;
pub(super) mod pool;
