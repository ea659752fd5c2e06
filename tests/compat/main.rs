//! Compatibility with earlier releases: their data still opens, and their public surface is still there.
//!
//! These tests are one program because each program costs a link of the whole product.

mod clients;
mod fixtures;
mod legacy;
#[path = "../support/mod.rs"]
mod support;
mod surface;
