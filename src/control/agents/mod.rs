//! The control loops that assign agents' pending replicas to containers, advance rollouts (gradual updates to a new spec), and
//! put replicas to sleep.

pub(super) mod rollout;
pub(super) mod schedule;
pub(super) mod sleep;
