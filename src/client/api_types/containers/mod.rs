//! Request and response types for containers and Docker Engines, resource usage and latency tests.

pub(super) mod echo;
pub(super) mod registry;
pub(super) mod stats;
