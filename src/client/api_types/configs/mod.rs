//! Request and response types for configs and secrets.

pub(super) mod config;
pub(super) mod secret;
