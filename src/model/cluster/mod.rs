//! The cluster itself: managers, protocol versions and events.

pub(super) mod backups;
pub(super) mod event;
pub(super) mod manager;
pub(super) mod neighbours;
#[cfg(feature = "planted")]
pub mod next;
pub(super) mod settings;
pub(super) mod telemetry;
pub(super) mod versions;
