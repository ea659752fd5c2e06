//! Checks that a replica's successor could start, before a roll-out stops the replica.
//!
//! The successors are placed on a copy of the state. Nothing is reserved, so another agent can still take the room first.

use std::{iter::Peekable, sync::Arc};

use super::fit::{FeasibilityChecker, FilterFailure, Offer};
use crate::{
    State,
    cluster::quota::bounded,
    model::{Agent, Container, Placement, PlacementRole, ReplicaId, Timestamp},
};

impl State {
    /// Truncates `outdated` to the placements that can be replaced now. Returns the reason if it removes all of them.
    pub(super) fn keep_replaceable(
        &self,
        agent: &Agent,
        outdated: &mut Vec<Arc<Placement>>,
        now: Timestamp,
    ) -> Option<String> {
        if outdated.is_empty() || !self.is_v2() {
            return None;
        }
        let (count, why) = self.first_obstacle(agent, outdated, now)?;
        outdated.truncate(count);
        let of_image = agent.spec.image_key().and_then(|key| self.image_obstacle(&key));
        (count == 0).then(|| match of_image {
            Some(cause) => bounded(&format!("{cause}; {why}")),
            None => bounded(&why),
        })
    }

    /// The index of the first placement whose successor could not start, and why.
    fn first_obstacle(
        &self,
        agent: &Agent,
        outdated: &[Arc<Placement>],
        now: Timestamp,
    ) -> Option<(usize, String)> {
        if let Some(key) = agent
            .spec
            .needed_inputs()
            .find(|key| self.input_version(key).is_none())
        {
            return Some((0, format!("{key} does not exist")));
        }
        if let Err(why) = FeasibilityChecker::of(self, agent).dependencies() {
            return Some((0, why.to_string()));
        }
        // A container that has to stay would never release its port or its address.
        let must_stay = outdated
            .iter()
            .any(|old| self.is_unsaved(old) || self.is_v4() && self.keeps_set_aside(old.container));
        if self.has_prepared_container(&agent.spec) && !must_stay {
            return None;
        }
        // Replicas that have been stopped already get their room first.
        let mut trial = self.at(now);
        for placement in self.placements_of(agent.id).filter(|one| one.leaving) {
            trial.end_placement(placement, None);
        }
        let mut candidates = self.containers.values().peekable();
        for replica in agent.replica_ids() {
            let is_unplaced = trial.is_pending(replica) && !self.index.moving.contains_key(&replica);
            if is_unplaced && !trial.place_first_fit(agent, replica, &mut candidates) {
                break;
            }
        }
        let mut candidates = self.containers.values().peekable();
        outdated.iter().enumerate().find_map(|(at, old)| {
            let home = self.containers.get(&old.container)?;
            trial.end_placement(old, None);
            let verdict = trial.admits(agent, &FeasibilityChecker::of(&trial, agent), home);
            let Err(why) = verdict.map_err(|why| why.to_string()) else {
                trial.add_placement(old.replica, agent.generation, home.id, PlacementRole::Active);
                return None;
            };
            let fits = !self.is_unsaved(old) && trial.place_first_fit(agent, old.replica, &mut candidates);
            (!fits).then(|| {
                (
                    at,
                    format!(
                        "no container can host the replacement replica (`{}`: {why})",
                        home.name
                    ),
                )
            })
        })
    }

    /// Consumes the candidates that do not fit, so that many replicas together cost one pass over the containers.
    fn place_first_fit<'a>(
        &mut self,
        agent: &Agent,
        replica: ReplicaId,
        candidates: &mut Peekable<impl Iterator<Item = &'a Arc<Container>>>,
    ) -> bool {
        let applicant = FeasibilityChecker::of(self, agent).with_files(replica);
        while candidates
            .next_if(|one| self.admits(agent, &applicant, one).is_err())
            .is_some()
        {}
        drop(applicant);
        let Some(container) = candidates.peek() else {
            return false;
        };
        self.add_placement(replica, agent.generation, container.id, PlacementRole::Active);
        true
    }

    /// Whether a container can take one more replica, if necessary by preemption.
    fn admits<'a>(
        &self,
        agent: &Agent,
        applicant: &FeasibilityChecker<'a>,
        container: &'a Container,
    ) -> Result<(), FilterFailure<'a>> {
        match (applicant.check(container), self.placed(container.id)) {
            (Err(FilterFailure::NoRoom { .. }), Some(placed)) if agent.spec.priority > 0 => {
                let victims = self
                    .placements_in(container.id)
                    .filter(|one| self.yields(one, &agent.spec));
                let used = victims
                    .filter_map(|one| self.spec_of(one))
                    .fold(placed.used, |used, spec| used.minus(spec.resources));
                let free = self.usable_capacity(container).minus(used);
                applicant.check_offer(Offer { container, free })
            }
            (verdict, _) => verdict,
        }
    }

    /// For each roll-out that has an obstacle, the placement that it would replace next.
    pub fn held_back(&self) -> impl Iterator<Item = &Arc<Placement>> {
        let rolling = self.index.rolling.iter().filter_map(|id| self.agents.get(id));
        rolling
            .filter(|agent| {
                agent
                    .rollout
                    .as_ref()
                    .is_some_and(|rollout| rollout.obstacle.is_some())
            })
            .filter_map(|agent| {
                self.placements_of(agent.id)
                    .find(|one| !one.leaving && agent.is_outdated(one))
            })
    }
}
