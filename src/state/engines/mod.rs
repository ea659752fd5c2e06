//! Applies commands to Docker Engines, the containers that they report, adoptions, network scans and pools.

pub(super) mod adopt;
pub(super) mod discovery;
mod engine;
pub(super) mod locate;
pub(super) mod observe;
pub(super) mod pool;
