//! The scheduler: chooses a container for each pending replica of an agent, preempts replicas of lower priority, and explains
//! its decisions.

pub(super) mod choice;
mod class;
pub(super) mod dry_run;
pub(super) mod explain;
mod filter_summary;
pub(super) mod fleet;
pub(super) mod load;
pub(super) mod place;
mod preempt;
#[cfg(test)]
mod rollout_tests;
mod score;
pub(super) mod waits;
