//! `quorate config` and `quorate secret`.

pub(super) mod config;
pub(super) mod secret;
