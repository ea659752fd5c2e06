//! Moves replicas out of containers that their namespace's selector excludes.
//!
//! The moves follow the rules of a drain without a deadline: a replica keeps running until it has a target, its turn and a saved state
//! directory. They are proposed as an operator's moves, because an admin's setting asks for them, so apply needs no new rule.

use std::{collections::BTreeMap, sync::Arc};

use super::drain::plan_move;
use crate::{
    State,
    command::MigrationCommand,
    model::{Container, HostInfo, MACHINE_KEY, MigrationCause, Namespace, Placement},
};

/// The moves that can begin now. Each is planned on a state that has those before it.
pub fn selector_moves(state: &State) -> Vec<MigrationCommand> {
    let (mut supposed, mut stopped) = (state.clone(), BTreeMap::new());
    misplaced(state)
        .filter_map(|source| plan_move(&mut supposed, source, MigrationCause::Operator, &mut stopped).ok())
        .collect()
}

/// The placements that have to leave their container, and could if they had a target. It scans the namespaces that have a selector.
pub(in crate::plan) fn misplaced(state: &State) -> impl Iterator<Item = &Arc<Placement>> {
    state.namespaces_with_selector().flat_map(move |namespace| {
        // A job finishes where it is. An agent with `container` settings moves only with its project, which has its volumes.
        let agents = state
            .agents_owned_by(&namespace.name)
            .filter(|agent| !agent.spec.is_job() && !agent.spec.has_own_containers());
        let replicas = agents.flat_map(|agent| agent.replica_ids());
        let movable = replicas.filter_map(move |replica| state.movable(replica).ok());
        movable.filter(move |one| {
            // A drain plans its own moves, and may be paused.
            state
                .container(one.container)
                .is_some_and(|host| host.drain.is_none() && is_excluded(state, namespace, host))
        })
    })
}

fn is_excluded(state: &State, namespace: &Namespace, container: &Container) -> bool {
    // A runner that has just started has not reported its facts yet, and that must move nothing.
    let is_detected =
        |term: &str| term.starts_with(MACHINE_KEY) || term.starts_with("cap.") || HostInfo::decides(term);
    state
        .excluding_term(namespace, container)
        .is_some_and(|term| container.assessment.is_some() || !is_detected(term))
}
