//! The endpoints for the cluster itself: status, health, membership, topology, backups, events, health probes and metrics.

pub(super) mod activity;
pub(super) mod backup;
pub(super) mod dashboard;
pub(super) mod events;
pub(super) mod gateway;
pub(super) mod health;
pub(super) mod managers;
pub(super) mod member_status;
pub(super) mod monitor;
pub(super) mod ops;
pub(super) mod peer_queries;
pub(super) mod queries;
pub(super) mod settings;
pub(super) mod topology;
