//! Planned and unplanned moves of replicas.

mod automatic;
mod handover;
mod losses;
mod moving;
mod saga;
