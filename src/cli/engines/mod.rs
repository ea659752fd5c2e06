//! `quorate engine`, `quorate discovery` and `quorate pool`: the commands that find or create containers.

pub(super) mod discovery;
pub(super) mod engine;
mod network;
pub(super) mod pool;
