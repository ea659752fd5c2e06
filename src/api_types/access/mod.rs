//! Request and response types for tokens and the audit log.

pub(super) mod audit;
pub(super) mod sign_in;
pub(super) mod token;
