//! Request and response types for namespaces, tokens, single sign-on and the audit log.

pub(super) mod audit;
pub(super) mod hints;
pub(super) mod namespace;
pub(super) mod sign_in;
pub(super) mod sso;
pub(super) mod token;
