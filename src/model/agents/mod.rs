//! Agents (the workloads that Quorate runs): their specs, replicas, placements (assignments of replicas to containers), health
//! checks and rollouts.

pub(super) mod agent;
pub(super) mod constraints;
mod defaults;
pub(super) mod dependency;
mod draining;
pub(super) mod emergency;
pub(super) mod health;
mod jobs;
pub(super) mod placement;
pub(super) mod policy;
pub(super) mod ports;
pub(super) mod replicas;
pub(super) mod report;
pub(super) mod rollout;
pub(super) mod schedule;
pub(super) mod sleep;
pub(super) mod spec;
pub(crate) mod sync;
