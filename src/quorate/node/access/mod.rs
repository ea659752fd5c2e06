//! A manager's credentials: its identity, joining a cluster, the initial tokens, and rotation of the CA and keys.

pub(super) mod authority;
pub(super) mod first_tokens;
pub(super) mod identity;
pub(super) mod join;
pub(super) mod keys;
mod rotation;
