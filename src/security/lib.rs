//! Certificates, TLS, tokens, and what happens on a port before authentication.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `security` | the certificate authority, TLS, tokens, roles and encrypted backups | |
//! | `admission` | connection limits and fair queuing before authentication | |
//! | `probe` | the handshake between a network scan and a runner that has not joined yet | `security` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod admission;
pub mod probe;
pub mod security;

use quorate_model::model;
use quorate_runtime::{destinations, rate_limit, root_certificates, wire};
