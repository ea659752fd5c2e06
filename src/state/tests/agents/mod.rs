//! Tests of agents, placements and rollouts.

mod deploy;
mod endings;
pub(super) mod updates;
