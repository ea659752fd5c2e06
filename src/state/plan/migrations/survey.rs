//! What the moves that nothing forces have in common: which containers they may go to, and how they spread an agent's replicas.
//!
//! Such a move must not cause another one. So it breaks no agent's anti-affinity, waits for a container that has come back to stay, and
//! does not go where the agent has failed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::drain::failed_targets;
use crate::{
    State,
    command::Move,
    fit::{FeasibilityChecker, FilterFailure, TopologyCounts},
    model::{
        Agent, AgentState, Container, ContainerId, ContainerState, Domain, MigrationCause, Name, Placement,
        RETURN_MEMORY,
    },
    plan::agents::choice::{Choice, spread_keys},
};

/// How long a container must be ready after its first outage before replicas move to it by themselves. Each further outage doubles
/// the time, so a container that keeps failing soon gets none.
pub(super) const BACK_FOR: Duration = Duration::from_secs(300);

/// How long these moves avoid a container in which a moved replica of the agent has failed.
const AVOIDED: Duration = Duration::from_secs(24 * 3600);

/// What is looked up once for a plan.
pub(super) struct Survey<'a> {
    state: &'a State,
    /// For each agent, the other agents whose anti-affinity names it, with the topology key.
    shunned_by: BTreeMap<&'a Name, Vec<(&'a Name, &'a str)>>,
}

impl<'a> Survey<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        let mut shunned_by = BTreeMap::<_, Vec<_>>::new();
        for agent in state.agents(None) {
            let name = &agent.spec.name;
            for rule in &agent.spec.anti_affinity {
                if let Some(other) = rule.agent.as_ref().filter(|other| *other != name) {
                    shunned_by
                        .entry(other)
                        .or_default()
                        .push((name, rule.by.as_str()));
                }
            }
        }
        Self { state, shunned_by }
    }

    /// Whether all labels and facts of a container are known. Some are missing just after its runner has started.
    pub(super) fn is_described(container: &Container) -> bool {
        container.assessment.is_some()
    }

    /// Whether each of an agent's placements is in its place, so that counting them by domain is meaningful.
    pub(super) fn is_at_rest(state: &State, agent: &Agent) -> bool {
        let is_in_place = |one: &Placement| {
            let host = state.container(one.container);
            state.shall_run(one)
                && host.is_some_and(|host| host.state == ContainerState::Ready && Self::is_described(host))
        };
        state.moving_of(agent.id) == 0 && state.placements_of(agent.id).all(|one| is_in_place(one))
    }

    /// Whether replicas may move to a container without being asked to.
    pub(super) fn has_settled(&self, container: &Container) -> bool {
        let wait = match container.outages {
            0 => Duration::ZERO,
            outages => {
                RETURN_MEMORY.min(BACK_FOR.saturating_mul(2u32.saturating_pow(u32::from(outages) - 1)))
            }
        };
        Self::is_described(container) && self.state.now().since(container.since) >= wait
    }

    /// The test of whether an agent's replica in a container would break no other agent's anti-affinity.
    pub(super) fn welcomes<'s>(
        &'s self,
        state: &'s State,
        agent: &Agent,
    ) -> impl Fn(ContainerId) -> bool + use<'s> {
        let rules = self.shunned_by.get(&agent.spec.name).into_iter().flatten();
        let others: Vec<TopologyCounts<'s>> = rules
            .map(|(other, by)| TopologyCounts::of(state, other, by))
            .collect();
        move |id| {
            let container = state.container(id);
            container.is_some_and(|container| others.iter().all(|other| other.near(container) == 0))
        }
    }

    /// The container that the scheduler would choose for a placement's replica, which may be its own. `without` is the state without
    /// that placement.
    pub(super) fn best(
        &self,
        without: &State,
        source: &Placement,
        is_eligible: &impl Fn(&Container) -> bool,
    ) -> Option<ContainerId> {
        let agent = without.agent(source.replica.agent)?;
        let is_welcome = self.welcomes(without, agent);
        let failed = failed_targets(without, agent, AVOIDED);
        let is_candidate = |id| {
            let container = without.container(id);
            !failed.contains(&id) && is_welcome(id) && container.is_some_and(|one| is_eligible(one))
        };
        let choice = Choice::of(without, agent, None).with_files(source.replica);
        choice
            .best_of(|id| id == source.container || is_candidate(id))
            .ok()
    }

    /// A move that leaves fewer of an agent's replicas together, by the keys with which the scheduler spreads them.
    pub(super) fn spreading_move(
        &self,
        state: &State,
        agent: &Agent,
        may_go: impl Fn(&Placement) -> bool,
        is_eligible: impl Fn(&Container) -> bool,
    ) -> Option<Move> {
        let keys = spread_keys(&agent.spec);
        let is_rolling = agent.rollout.as_ref().is_some_and(|one| one.state.is_under_way());
        if keys.is_empty() || is_rolling || !Self::is_at_rest(state, agent) {
            return None;
        }
        let counts: Vec<_> = keys
            .iter()
            .map(|by| TopologyCounts::of(state, &agent.spec.name, by))
            .collect();
        let mut seen = BTreeSet::new();
        let mut sources: Vec<_> = state
            .placements_of(agent.id)
            .filter(|one| {
                one.state == AgentState::Running && state.movable(one.replica).is_ok() && may_go(one)
            })
            .filter(|one| seen.insert((one.container, state.files_bytes(one.replica))))
            .filter_map(|one| {
                let host = state
                    .container(one.container)
                    .filter(|host| host.drain.is_none())?;
                Some((Crowd::of(&counts, host), one))
            })
            .filter(|(crowd, _)| crowd.0.iter().any(|(count, _)| *count > 1))
            .collect();
        if sources.is_empty() {
            return None;
        }
        sources.sort_by(|(one, _), (other, _)| other.seen_from(other).cmp(one.seen_from(one)));
        // An exact choice copies the state. This cheaper test leaves nothing to choose for an agent that is spread already.
        let checker = FeasibilityChecker::of(state, agent);
        let targets: Vec<_> = state
            .containers(None)
            .filter(|one| is_eligible(one))
            // The replica that would move may be the one that anti-affinity counts.
            .filter(|one| matches!(checker.check(one), Ok(()) | Err(FilterFailure::AntiAffinity { .. })))
            .map(|one| Crowd::of(&counts, one))
            .collect();
        sources.iter().find_map(|(here, source)| {
            let is_better = |there: &Crowd<'_>| there.seen_from(here).lt(here.seen_from(here));
            targets.iter().find(|there| is_better(there))?;
            let to = self.best(&state.without(source), source, &is_eligible)?;
            is_better(&Crowd::of(&counts, state.container(to)?)).then_some(Move {
                replica: source.replica,
                from: source.container,
                to,
                cause: MigrationCause::Rebalance,
            })
        })
    }
}

/// For each spread key, the number of an agent's replicas in a container's domain, and that domain.
struct Crowd<'a>(Vec<(usize, Domain<'a>)>);

impl<'a> Crowd<'a> {
    fn of(counts: &[TopologyCounts<'a>], container: &'a Container) -> Self {
        let of_key = |counts: &TopologyCounts<'a>| (counts.near(container), Domain::of(container, counts.by));
        Self(counts.iter().map(of_key).collect())
    }

    /// The numbers without one replica in `source`.
    fn seen_from(&self, source: &Crowd<'_>) -> impl Iterator<Item = usize> {
        let pairs = self.0.iter().zip(&source.0);
        pairs.map(|((count, domain), (_, left))| count - usize::from(domain == left))
    }
}
