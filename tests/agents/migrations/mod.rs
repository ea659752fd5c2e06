//! Planned and unplanned moves of replicas.

mod handover;
mod losses;
mod moving;
mod saga;
