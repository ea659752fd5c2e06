//! Access control: namespaces, API and join tokens, single sign-on, certificate authorities and pinned public keys.

pub(super) mod authority;
pub(super) mod code_flow;
pub(super) mod grant;
pub(super) mod namespace;
pub(super) mod pin;
pub mod role;
pub(super) mod sso;
pub(super) mod token;
