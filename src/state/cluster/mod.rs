//! Cluster-wide state: identity, manager ids, the cluster version, quotas, the event log and disaster recovery.

mod backups;
mod commands;
pub(super) mod events;
pub(super) mod limits;
pub(super) mod quota;
mod recovery;
mod settings;
