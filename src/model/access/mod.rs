//! Credentials: API and join tokens, certificate authorities and pinned public keys.

pub(super) mod authority;
pub(super) mod pin;
pub(super) mod token;
