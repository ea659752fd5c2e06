//! Errors of `consensus` and `engine`, which re-export them.
//!
//! They are defined here so that `http` can convert them to responses without depending on Raft or on the Docker client.

pub mod consensus;
pub mod engine;
