//! Applies commands to agents: deployment, updates, rollouts, rollbacks, placements (assignments of replicas to containers), and
//! the filters that decide whether a container can run a replica.

mod agent;
mod crashes;
mod draining;
pub(super) mod emergency;
pub mod fit;
mod jobs;
pub(super) mod placement;
mod prefetch;
pub(super) mod replica;
mod report;
pub(super) mod rollback;
mod rollout;
mod runs;
pub(super) mod shared_memory;
pub(super) mod sleep;
mod successor;
mod topology_counts;
mod update;
