//! Chooses which replicas of agents to move next, and to which containers, for drains, rollouts, preemptions, rebalances and repairs.

pub mod departure;
pub(super) mod drain;
#[cfg(test)]
mod job_tests;
pub(super) mod rebalance;
#[cfg(test)]
mod recovery_tests;
pub(super) mod repair;
#[cfg(test)]
mod simulation_tests;
mod survey;
#[cfg(test)]
pub(super) mod tests;
