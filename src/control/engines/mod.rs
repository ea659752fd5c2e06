//! The control loops that find or create containers. They watch the containers of Docker Engines, adopt running containers (start
//! a runner in them), scan networks for runners that have not joined, and scale pools (containers that Quorate creates on demand).

pub mod adopt;
mod adopt_queue;
pub(super) mod adopt_sightings;
pub(super) mod discover;
pub(super) mod images;
pub(super) mod pool;
mod pool_member;
pub(super) mod pool_work;
pub(super) mod round_trips;
pub(super) mod scan;
mod scan_pace;
