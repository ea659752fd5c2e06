//! Disruption budgets, which limit how many replicas of an agent may be interrupted by planned operations.
//!
//! There is no counter to maintain: apply counts the healthy replicas before it stops one. The budget therefore holds across any
//! number of concurrent drains, rebalances, rollouts and preemptions.

use std::time::Duration;

use crate::{
    State,
    model::{Agent, AgentState, ContainerState, Placement, PlacementRole, Timestamp},
};

/// A time by which everything has settled. Preemptions count by it at cluster version 1.
pub const SETTLED: Timestamp = Timestamp(u64::MAX);

impl State {
    /// The time by which a preemption counts settled replicas.
    pub fn preemption_time(&self) -> Timestamp {
        if self.is_v2() { self.now } else { SETTLED }
    }

    /// Whether a placement is running, in a container that is heard from.
    pub(crate) fn is_healthy(&self, placement: &Placement) -> bool {
        let container = self.containers.get(&placement.container);
        placement.state == AgentState::Running
            && container.is_some_and(|one| one.state == ContainerState::Ready)
    }

    /// Whether a placement counts for its agent's `min_healthy`.
    fn serves(&self, agent: &Agent, placement: &Placement, now: Timestamp) -> bool {
        let settle = agent.spec.update.unwrap_or_default().settle_seconds;
        let settled = |since| now.since(since) >= Duration::from_secs(settle.into());
        placement.role == PlacementRole::Active
            && placement.displaced.is_none()
            && self.is_healthy(placement)
            && placement.running_since.is_some_and(settled)
    }

    /// How many of an agent's replicas serve beyond its `min_healthy`, which counts for all but one at most. It is negative
    /// where too few do.
    pub fn spare(&self, agent: &Agent, now: Timestamp) -> isize {
        let least = agent.spec.update.unwrap_or_default().min_healthy as usize;
        if least == 0 || planted!(BudgetIgnored) {
            return isize::MAX;
        }
        let wanted = agent.replica_ids().filter(|id| agent.wants(id.ordinal)).count();
        let placements = self.placements_of(agent.id);
        let serving = placements.filter(|one| self.serves(agent, one, now)).count();
        // An agent has a thousand replicas at most.
        serving as isize - least.min(wanted.saturating_sub(1)) as isize
    }

    /// Whether the budget of its agent lets a placement be stopped. One that is not healthy serves nobody, and always may.
    pub(crate) fn may_interrupt(&self, placement: &Placement, now: Timestamp) -> bool {
        let acts = placement.role == PlacementRole::Active && self.is_healthy(placement);
        let agent = self.agents.get(&placement.replica.agent).filter(|_| acts);
        agent.is_none_or(|agent| self.spare(agent, now) >= isize::from(self.serves(agent, placement, now)))
    }
}
