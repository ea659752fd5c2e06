//! Access control state: namespaces, tokens, single sign-on, certificate authorities, pinned public keys and the audit log.

pub(super) mod audit;
mod authority;
pub(super) mod namespaces;
mod pins;
mod sso;
mod tokens;
