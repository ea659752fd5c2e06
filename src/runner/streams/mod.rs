//! Serves logs, `exec`, proxied calls and the Docker Engine on a second connection to the manager, so that they never delay heartbeats.

pub(super) mod connections;
mod dispatch;
pub(super) mod engine;
mod exec;
pub(super) mod proxy;
mod terminal;
pub(super) mod uplink;
mod usage;
pub(crate) mod visit;
