//! The control loops that assign agents' pending replicas to containers, and advance rollouts (gradual updates to a new spec).

pub(super) mod rollout;
pub(super) mod schedule;
