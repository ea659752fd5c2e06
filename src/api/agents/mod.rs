//! The `/api/v1/agents` endpoints: list, inspect, deploy, update and delete agents.

pub(super) mod read;
mod reasons;
pub(super) mod write;
