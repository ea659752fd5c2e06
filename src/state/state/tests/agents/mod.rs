//! Tests of agents, placements and rollouts.

mod crashes;
mod deploy;
mod emergency;
mod endings;
mod runs;
pub(super) mod updates;
