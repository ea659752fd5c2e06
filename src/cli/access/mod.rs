//! The commands for access control: login, namespaces, API tokens, join tokens, the certificate authority and the audit log.

pub(super) mod audit;
pub(super) mod authority;
pub(super) mod context;
pub(super) mod dashboard;
pub(super) mod join_token;
pub(super) mod login;
pub(super) mod namespace;
pub(super) mod sso;
pub(super) mod token;
