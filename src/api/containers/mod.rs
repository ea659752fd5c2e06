//! The `/api/v1/containers` endpoints: registered containers, their resource usage, and approval of containers that
//! Quorate has discovered but does not trust yet.

pub(super) mod approve;
pub(super) mod registry;
pub(super) mod stats;
