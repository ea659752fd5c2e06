//! The Docker Engine client.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

pub mod engine;

use quorate_model::{errors, model};
use quorate_runtime::{backoff, destinations, rate_limit, task, wire};
use quorate_security::security;
