//! The process that runs agents inside a container.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

pub mod runner;

use quorate_archive::{archive, save_format};
use quorate_http::http;
use quorate_model::model;
use quorate_runtime::{backoff, config, dns, machine, otlp, rate_limit, task, wire};
use quorate_security::{admission, probe, security};
