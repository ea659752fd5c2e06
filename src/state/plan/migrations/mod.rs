//! Chooses which replicas of agents to move next, and to which containers, for drains, rollouts, preemptions, rebalances and selectors.

pub mod departure;
pub(super) mod drain;
#[cfg(test)]
mod job_tests;
pub(super) mod rebalance;
pub(super) mod selector;
#[cfg(test)]
pub(super) mod tests;
