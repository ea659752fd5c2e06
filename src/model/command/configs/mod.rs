//! Commands that write and delete configs and secrets.

pub(super) mod config;
pub(super) mod secret;
