//! Access control state: tokens, certificate authorities, pinned public keys and the audit log.

pub(super) mod audit;
mod authority;
mod pins;
mod tokens;
