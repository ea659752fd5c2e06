//! Generic HTTP serving and the reverse proxy.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod http;

use quorate_model::{command, errors, model};
