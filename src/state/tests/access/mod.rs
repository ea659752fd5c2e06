//! Tests of the audit log, certificate authorities, namespaces and single sign-on.

mod audit;
mod authority;
mod caller_tokens;
pub(crate) mod fixture;
mod namespaces;
mod quotas;
mod settings;
mod spec_fields;
mod sso;
