//! `quorate engine`, `quorate discovery` and `quorate pool`: the commands that find containers on Docker Engines and by
//! network scans, or create them in container pools.

pub(super) mod discovery;
pub(super) mod engine;
mod images;
mod network;
pub(super) mod pool;
mod projects;
