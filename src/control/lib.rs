//! The control loops that run on the leader.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

pub mod control;

use quorate_consensus::{consensus, peers};
use quorate_engine::engine;
use quorate_model::{command, model};
use quorate_runtime::{backoff, rate_limit, task, telemetry};
use quorate_security::probe;
use quorate_state::{plan, state};
