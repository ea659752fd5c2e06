//! The replicated state machine and the planner.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `state` | the replicated state machine: applies commands and records events; does no I/O | |
//! | `plan` | scheduling and failure detection decisions, computed from a state; does no I/O | `state` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

pub mod plan;
pub mod state;

use quorate_model::{command, model};
