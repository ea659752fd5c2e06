//! Whom a replica displaces when it fits nowhere: the least important, and as few as will do.

use std::collections::BTreeMap;

use crate::{
    State,
    fit::{FeasibilityChecker, FilterFailure, Offer},
    model::{Agent, Container, ContainerId, PlacementId, ReplicaId, Resources},
};

/// A placement that may be displaced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Victim {
    priority: u16,
    id: PlacementId,
    resources: Resources,
}

/// The container in which making room for an agent costs least, and who has to leave it.
pub(super) fn victims(
    state: &State,
    agent: &Agent,
    replica: ReplicaId,
) -> Option<(ContainerId, Vec<PlacementId>)> {
    if state.granted_priority(&agent.spec) == 0 {
        return None;
    }
    let applicant = FeasibilityChecker::of(state, agent).for_replica(replica);
    let full = state
        .containers(None)
        .filter(|one| matches!(applicant.check(one), Err(FilterFailure::NoRoom { .. })));
    let ways =
        full.filter_map(|container| Some((container.id, needed(state, agent, &applicant, container)?)));
    let (container, victims) =
        ways.min_by_key(|(_, victims)| (victims.first().map(|one| one.priority), victims.len()))?;
    Some((container, victims.iter().map(|victim| victim.id).collect()))
}

/// Takes out all who may be displaced, and puts back whoever can stay, the most important first. Gives the others, in
/// that order. The method is that of the Kubernetes scheduler.
fn needed<'a>(
    state: &State,
    agent: &Agent,
    applicant: &FeasibilityChecker<'a>,
    container: &'a Container,
) -> Option<Vec<Victim>> {
    let yielding = state
        .placements_in(container.id)
        .filter(|one| state.yields(one, &agent.spec));
    let mut spares = BTreeMap::new();
    let victims = yielding.filter_map(|placement| {
        let theirs = state.agent(placement.replica.agent)?;
        // That one of an agent may go is known. Its budget says how many more.
        let spare = spares
            .entry(theirs.id)
            .or_insert_with(|| state.spare(theirs, state.preemption_time()).max(1));
        *spare -= 1;
        (*spare >= 0).then_some(Victim {
            priority: state.granted_priority(&theirs.spec),
            id: placement.id,
            resources: state.spec_of(placement)?.resources,
        })
    });
    let mut victims: Vec<_> = victims.collect();
    victims.sort_unstable_by(|one, other| other.cmp(one));
    let fits = |used| {
        let free = state.usable_capacity(container).minus(used);
        applicant.check_offer(Offer { container, free }).is_ok()
    };
    let mut used = victims
        .iter()
        .fold(state.placed(container.id)?.used, |used, one| {
            used.minus(one.resources)
        });
    victims.retain(|victim| {
        let stays = fits(used.plus(victim.resources));
        if stays {
            used = used.plus(victim.resources);
        }
        !stays
    });
    fits(used).then_some(victims)
}
