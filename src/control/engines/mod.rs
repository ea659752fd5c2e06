//! The control loops that find or create containers. They watch the containers of Docker Engines, adopt running containers (start
//! a runner in them), scan networks for runners that have not joined, and scale pools (containers that Quorate creates on demand).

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
pub(super) mod images;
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
