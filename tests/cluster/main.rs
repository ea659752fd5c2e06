//! Clusters of real manager processes, with real runners, engines and Redis.
//!
//! These tests are one program because each program costs a link of the whole product.

mod addresses;
mod adoption;
mod breaker;
mod cache;
mod dev;
mod discovery;
mod docker;
mod events;
#[cfg(feature = "failpoints")]
mod failpoints;
mod faults;
mod fleet;
mod jetstream;
mod large;
#[cfg(all(feature = "failpoints", feature = "planted"))]
mod planted;
mod stats;
mod status;
mod streams;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "planted")]
mod upgrade;
