//! Moves that even the load of containers out.
//!
//! A replica of the fullest container moves where it would be placed today, if that narrows the gap between the two. So a rebalance
//! does nothing against constraints, spreading or anti-affinity. Two things keep it from swinging: a gap has to be a tenth of the
//! fuller container's load at least, and a replica that was moved stays for ten minutes.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    State,
    command::{AgentCommand, Binding, Command, Move},
    fit,
    model::{AgentKind, AgentSpec, AgentState, ContainerId, MigrationCause, Placement, ReplicaId, Strategy},
    plan::agents::{choice::Choice, fleet::Host},
};

/// How long a rebalance leaves a replica in place after a migration, so that it is not moved back and forth.
const STAYS: Duration = Duration::from_secs(600);

/// Containers that are weighed in one plan, about.
const WEIGHINGS: usize = 2_000_000;

/// What a rebalance would do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebalancePlan {
    /// In their order.
    pub moves: Vec<Move>,
    /// The [`imbalance`] now.
    pub before: u64,
    /// The same once all moves are made.
    pub after: u64,
}

/// The standard deviation of the loads of all containers that take agents, in millionths of a container.
pub fn imbalance(state: &State) -> u64 {
    let shares: Vec<_> = loads(state)
        .map(|(share, _)| share.min(u64::from(u32::MAX)))
        .collect();
    let count = shares.len().max(1) as u64;
    let mean = shares.iter().sum::<u64>() / count;
    shares
        .iter()
        .map(|share| share.abs_diff(mean).pow(2) / count)
        .sum::<u64>()
        .isqrt()
}

fn loads(state: &State) -> impl Iterator<Item = (u64, ContainerId)> {
    let open = state.containers(None).filter(|one| fit::open(one).is_ok());
    open.map(|one| (Host::of(state, one).load().share, one.id))
}

fn share(state: &State, id: ContainerId) -> Option<u64> {
    Some(Host::of(state, state.container(id)?).load().share)
}

/// Plans at most so many moves. Budgets are left out: they say when a move is made, and not whether.
pub fn rebalance(state: &State, max_moves: usize) -> RebalancePlan {
    let (mut supposed, mut moves, mut tried) = (state.clone(), Vec::new(), BTreeSet::new());
    let mut fullest: BTreeSet<_> = loads(state).map(|(share, id)| (Reverse(share), id)).collect();
    let mut tries = WEIGHINGS / state.counts().containers.max(100);
    while let Some(&(_, from)) = fullest.first().filter(|_| moves.len() < max_moves && tries > 0) {
        let untried = |one: &&Arc<Placement>| tried.insert(one.replica) && may_move(state, one.replica);
        let Some(source) = state.staying_in(from).find(untried) else {
            fullest.pop_first();
            continue;
        };
        tries -= 1;
        let Some((to, after)) = improve(&supposed, source) else {
            continue;
        };
        for id in [from, to] {
            let (was, is) = (share(&supposed, id), share(&after, id));
            if was.is_some_and(|was| fullest.remove(&(Reverse(was), id))) {
                fullest.extend(is.map(|is| (Reverse(is), id)));
            }
        }
        supposed = after;
        moves.push(Move {
            replica: source.replica,
            from,
            to,
            cause: MigrationCause::Rebalance,
        });
    }
    RebalancePlan {
        moves,
        before: imbalance(state),
        after: imbalance(&supposed),
    }
}

fn may_move(state: &State, replica: ReplicaId) -> bool {
    let last = state.last_migration(replica);
    state
        .agent(replica.agent)
        .is_some_and(|agent| is_balanced(&agent.spec))
        && state
            .movable(replica)
            .is_ok_and(|one| one.state == AgentState::Running)
        && last.is_none_or(|last| state.now().since(last.stepped_at) >= STAYS)
}

/// Whether an agent lets itself be moved, and is placed for an even load at all.
fn is_balanced(spec: &AgentSpec) -> bool {
    spec.rebalance.unwrap_or(spec.may_overlap())
        && spec.kind == AgentKind::Service
        && spec.affinity.is_empty()
        && matches!(spec.strategy, Strategy::LeastLoaded | Strategy::Spread)
}

/// Where a placement would be better, and the state in which it is there.
fn improve(state: &State, source: &Arc<Placement>) -> Option<(ContainerId, State)> {
    let (replica, from) = (source.replica, source.container);
    let mut after = state.without(source);
    let agent = after.agent(replica.agent)?.clone();
    let to = Choice::of(&after, &agent, None)
        .best()
        .ok()
        .filter(|to| *to != from)?;
    let binding = Binding {
        replica,
        after: source.epoch,
        generation: agent.generation,
        container: to,
    };
    after
        .simulate(&Command::Agent(AgentCommand::Place(vec![binding])))
        .ok()?;
    let (full, gap) = (
        share(state, from)?,
        share(state, from)?.checked_sub(share(state, to)?)?,
    );
    let narrower = share(&after, from)?.abs_diff(share(&after, to)?) < gap;
    (narrower && gap > full / 10 && share(&after, to)? < full).then_some((to, after))
}
