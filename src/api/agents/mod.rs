//! The `/api/v1/agents` endpoints: list, inspect, deploy, update and delete agents (the workloads that Quorate runs).

pub(super) mod dangers;
mod defaults;
pub(super) mod dry_run;
pub(super) mod emergency;
mod images;
mod judged;
pub(super) mod read;
pub(super) mod reasons;
pub(super) mod saves;
mod spec_body;
pub(super) mod write;
