//! Raft, its storage, and the connections between managers.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `peers` | connections and RPCs between managers | |
//! | `consensus` | Raft, its log and its snapshots; the only user of openraft and sled | `peers` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

pub mod consensus;
pub mod peers;

use quorate_model::{command, errors, model};
use quorate_runtime::{task, telemetry, wire};
use quorate_state::state;
