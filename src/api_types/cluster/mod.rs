//! Request and response types for cluster status, membership, events and topology.

pub(super) mod event;
pub(super) mod status;
pub(super) mod topology;
