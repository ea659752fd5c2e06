//! The `/api/v1/containers` endpoints: the container registry, resource usage and approval of discovered containers.

pub(super) mod approve;
pub(super) mod registry;
pub(super) mod stats;
