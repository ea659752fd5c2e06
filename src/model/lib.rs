//! The objects of a cluster, and the commands that change them.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `failpoints` | crash points for tests; empty without the `failpoints` feature | |
//! | `injected_bugs` | deliberate bugs that the tests must catch; empty without the `planted` feature | |
//! | `model` | the data types of all objects | |
//! | `command` | the commands of the Raft log, with their outcomes and rejections | `model` |
//! | `errors` | the errors of consensus and of engines, which `http` converts to responses | `model` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
pub mod failpoints;
#[macro_use]
pub mod injected_bugs;
pub mod command;
pub mod errors;
pub mod model;
