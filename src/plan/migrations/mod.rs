//! Chooses which replicas to move next, and where to, for drains, rollouts, preemptions and rebalances.

pub(super) mod drain;
pub(super) mod rebalance;
#[cfg(test)]
pub(super) mod tests;
