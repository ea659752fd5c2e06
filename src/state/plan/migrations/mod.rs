//! Chooses which replicas of agents to move next, and to which containers, for drains, rollouts, preemptions and rebalances.

#[doc(hidden)]
pub mod departure;
pub(super) mod drain;
#[cfg(test)]
mod job_tests;
pub(super) mod rebalance;
#[cfg(test)]
pub(super) mod tests;
