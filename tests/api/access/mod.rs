//! Authentication, roles and the audit log.

mod audit;
mod browsers;
mod login;
mod roles;
mod security;
mod sign_in;
