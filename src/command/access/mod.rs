//! Attribution of commands: who proposed one, and the name of its operation in the audit log.

pub(super) mod operation;
pub(super) mod principal;
