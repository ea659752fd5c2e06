//! The control loops that place pending replicas and advance rollouts.

pub(super) mod rollout;
pub(super) mod schedule;
