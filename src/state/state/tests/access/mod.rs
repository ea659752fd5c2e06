//! Tests of the audit log, certificate authorities, namespaces and single sign-on.

mod audit;
mod authority;
pub(super) mod fixture;
mod namespaces;
mod quotas;
mod spec_fields;
mod sso;
