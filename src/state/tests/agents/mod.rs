//! Tests of agents, placements and rollouts.

mod crashes;
mod deploy;
mod details;
mod emergency;
mod endings;
pub(crate) mod jobs;
mod judged;
mod ports;
mod runs;
pub(super) mod updates;
