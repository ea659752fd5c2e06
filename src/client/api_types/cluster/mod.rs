//! Request and response types for cluster status, membership, events and topology.

pub(super) mod activity;
pub(super) mod backups;
pub(super) mod event;
pub(super) mod groups;
pub(super) mod search;
pub(super) mod settings;
pub(super) mod status;
pub(super) mod summary;
pub(super) mod tables;
pub(super) mod topology;
