//! Authentication and roles, and the endpoints for tokens, the certificate authority and the audit log.

pub(super) mod audit;
pub(super) mod auth;
pub(super) mod authority;
pub(super) mod browser;
pub(super) mod credential;
pub(super) mod join_tokens;
pub(super) mod namespaces;
pub(super) mod new_tokens;
pub(super) mod sso;
pub(super) mod token_cache;
pub(super) mod tokens;
