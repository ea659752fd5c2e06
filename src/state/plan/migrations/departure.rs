//! Whether a runner that drains before it stops has anything to wait for.

use std::{collections::BTreeSet, sync::Arc};

use super::drain::target;
use crate::{
    State,
    model::{CallResponse, ContainerId, ContainerState, Placement, PlacementRole},
    plan::pool::could_get_container,
};

/// The progress of the drain of a runner's container, and of the containers on its engine.
pub fn departure(state: &State, runner: ContainerId) -> CallResponse {
    let own = state.container(runner);
    let engine = own.and_then(|own| own.offered_engine);
    let on_engine = engine.into_iter().flat_map(|engine| state.containers_on(engine));
    let mut placements = own
        .into_iter()
        .chain(on_engine)
        .filter(|one| one.state == ContainerState::Ready)
        .flat_map(|one| state.placements_in(one.id))
        .peekable();
    let is_empty = placements.peek().is_none();
    // An agent's replicas have the same obstacle, and finding it requires a scan of all containers.
    let mut tried = BTreeSet::new();
    // The request for the drain may still be on its way to the log.
    let can_progress = own.is_some_and(|own| own.drain.is_none())
        || placements
            .any(|one| is_leaving(state, one) || tried.insert(one.replica.agent) && could_move(state, one));
    CallResponse::Departure {
        is_empty,
        can_progress,
    }
}

fn is_leaving(state: &State, placement: &Placement) -> bool {
    placement.role != PlacementRole::Active
        || placement.is_terminal()
        || !state.shall_run(placement)
        || state.awaits_job(placement, state.now())
        || state.moving().any(|one| one.replica == placement.replica)
}

fn could_move(state: &State, source: &Arc<Placement>) -> bool {
    target(state, source).is_ok() || could_get_container(&state.without(source), source.replica)
}
