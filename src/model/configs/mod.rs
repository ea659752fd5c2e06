//! Configs and secrets: named values that agents receive as files or environment variables.

pub(super) mod config;
pub(super) mod input;
pub(super) mod secret_env;
