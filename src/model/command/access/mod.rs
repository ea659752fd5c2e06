//! Access control: the commands for namespaces and single sign-on, the principal of a command, and its name in the audit log.

pub(super) mod namespace;
pub(super) mod operation;
pub(super) mod principal;
pub(super) mod sso;
