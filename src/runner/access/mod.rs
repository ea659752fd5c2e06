//! The runner's credentials: joining the cluster, storing its key and certificate, and renewing the certificate.

pub(super) mod ca_cross_check;
pub(super) mod identity;
pub(super) mod join_listener;
mod readmission;
pub(super) mod renewal;
pub(super) mod token;
