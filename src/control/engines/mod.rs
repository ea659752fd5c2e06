//! The control loops that find or create containers: engine watches, adoption, network scans and pools.

// What the simulation does without.
#[cfg(feature = "program")]
pub mod adopt;
#[cfg(feature = "program")]
mod adopt_queue;
#[cfg(feature = "program")]
pub(super) mod adopt_sightings;
#[cfg(feature = "program")]
pub(super) mod discover;
#[cfg(feature = "program")]
pub(super) mod pool;
#[cfg(feature = "program")]
pub(super) mod pool_work;
#[cfg(feature = "program")]
pub(super) mod round_trips;
#[cfg(feature = "program")]
pub(super) mod scan;
#[cfg(feature = "program")]
mod scan_pace;
