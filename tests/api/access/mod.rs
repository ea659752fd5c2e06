//! Authentication, roles and the audit log.

mod audit;
mod login;
mod roles;
mod security;
