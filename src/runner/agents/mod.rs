//! Runs the agents that are placed in this container: prepares, starts, health-checks and stops them, and serves their local API.

pub(super) mod activity;
pub(super) mod assignment;
pub(super) mod context;
pub(super) mod dirs;
mod draining;
pub(super) mod free_port;
pub(super) mod health;
pub(super) mod inputs;
mod launch;
pub(super) mod lifecycle;
mod local_api;
pub(super) mod placement;
mod readiness;
mod record;
mod reload;
pub(super) mod removal;
pub(crate) mod setup;
pub(super) mod supervisor;
