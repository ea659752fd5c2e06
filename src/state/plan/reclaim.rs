//! Frees a place in a full pool whose idle containers are closed to a waiting agent's namespace.
//!
//! Such a container would otherwise stay for the pool's `idle_seconds`, or for ever within its `min`. Once it is retired, the pool
//! grows as usual.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    migrations::repair::misplaced,
    pool::{image_of, is_coming},
};
use crate::{
    State,
    command::PoolStep,
    fit::{FeasibilityChecker, FilterFailure},
    model::{Container, Pool},
};

/// The most idle containers that are tried in one plan.
const TRIED: usize = 16;

/// The step that retires an idle container, if only its tenant keeps out a replica that fits nowhere else.
pub(super) fn reclaim(state: &State, pool: &Pool) -> Option<PoolStep> {
    let (mut idle, key) = (Vec::new(), image_of(pool));
    for number in pool.staying() {
        // A container that is on its way may take the replica.
        let container = state.pool_container(pool, number).filter(|one| !is_coming(one))?;
        if idle.len() < TRIED
            && state.has_tenant(container.id)
            && state.is_idle(container.id)
            && !state.expects_replica(container.id)
        {
            idle.push((number, container));
        }
    }
    if idle.is_empty() || state.pool_room(pool) > 0 || !state.may_create_containers(pool) {
        return None;
    }
    let supposed = with_stranded_waiting(&Arc::new(state.clone()));
    let mut tried = BTreeSet::new();
    for (replica, agent) in supposed.pending() {
        if !tried.insert(agent.id) || agent.spec.image_key() != key {
            continue;
        }
        let checker = FeasibilityChecker::of(&supposed, agent).for_replica(replica);
        let closed = idle
            .iter()
            .find(|(_, one)| checker.check(one) == Err(FilterFailure::OtherNamespace));
        if let Some((number, container)) = closed
            && supposed.containers(None).all(|one| checker.check(one).is_err())
        {
            return Some(PoolStep::Retire {
                number: *number,
                idle: true,
                reason: format!(
                    "`{}` has no agents, and another namespace needs a container",
                    container.name
                ),
            });
        }
    }
    None
}

/// A state in which the replicas that a drain can't move, a roll-out can't replace, or a placement rule excludes, wait for a
/// container, as others do.
pub(super) fn with_stranded_waiting(state: &Arc<State>) -> Arc<State> {
    let is_stuck = |one: &&Arc<Container>| one.drain.as_ref().is_some_and(|drain| drain.obstacle.is_some());
    let stranded = state
        .draining()
        .filter(is_stuck)
        .flat_map(|one| state.staying_in(one.id))
        .filter(|one| !state.awaits_job(one, state.now()));
    // A placement may be both, and must be ended only once.
    let stranded: BTreeMap<_, _> = stranded
        .chain(state.held_back())
        .chain(misplaced(state).map(|one| one.placement))
        .map(|one| (one.id, one))
        .collect();
    stranded
        .into_values()
        .fold(state.clone(), |state, one| Arc::new(state.without(one)))
}
