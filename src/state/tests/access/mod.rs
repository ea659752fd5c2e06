//! Tests of the audit log and certificate authorities.

mod audit;
mod authority;
