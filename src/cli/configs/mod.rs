//! `quorate config` and `quorate secret`: manage the values that agents receive.

pub(super) mod config;
pub(super) mod secret;
