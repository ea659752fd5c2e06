//! Serves logs, `exec` and proxied calls on a second connection to the manager, so that they never delay heartbeats.

pub(super) mod connections;
mod dispatch;
mod exec;
pub(super) mod proxy;
mod terminal;
pub(super) mod uplink;
mod usage;
