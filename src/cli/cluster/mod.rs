//! `quorate setup`, `quorate cluster`, `quorate events` and `quorate version`: create, inspect and administer the cluster.

pub(super) mod activity;
pub(super) mod backup;
pub(super) mod commands;
pub(super) mod events;
mod finalize;
mod managers;
mod settings;
pub(super) mod setup;
pub(super) mod snapshot;
mod topology;
pub(super) mod version;
