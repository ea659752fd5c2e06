//! Evicts placements for a newer spec or for a replica of higher priority.
//!
//! Most placements are simply stopped, because a cold migration would be no faster. A running replica of an agent that supports
//! standby keeps running. The leader then starts a migration for it, or stops it if no container has capacity for its replacement.
//! An update treats the only replica of a stateless web service in the same way.

use std::sync::Arc;

use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{
        Agent, Handover, Migration, MigrationCause, MigrationStep, Placement, PlacementId, PlacementRole,
    },
};

impl State {
    /// Whether a placement that has to give way is left running for a migration.
    pub(crate) fn hands_over(&self, placement: &Placement) -> bool {
        let agent = self.agents.get(&placement.replica.agent);
        agent.is_some_and(|agent| agent.spec.handover == Handover::Standby)
            && (placement.role, placement.leaving) == (PlacementRole::Active, false)
            && self.is_healthy(placement)
    }

    /// Whether a rollout leaves an outdated placement running for a migration.
    pub(crate) fn is_updated_by_migration(&self, agent: &Agent, placement: &Placement) -> bool {
        let may_overlap = self
            .spec_of(placement)
            .is_some_and(|spec| spec.serves_beside_successor() && !self.has_exclusive_volume(spec));
        let starts_first = may_overlap && self.starts_successor_first(agent) && self.is_healthy(placement);
        !agent.spec.has_host_port() && (self.hands_over(placement) || starts_first)
    }

    /// Whether [`Self::giving_way`] may have something, now or when time has passed.
    pub fn awaits_handovers(&self) -> bool {
        !self.index.displaced.is_empty() || self.rolling_by_handover().next().is_some()
    }

    fn rolling_by_handover(&self) -> impl Iterator<Item = &Arc<Agent>> {
        let rolling = self.index.rolling.iter().filter_map(|id| self.agents.get(id));
        rolling.filter(|agent| agent.spec.handover == Handover::Standby || self.starts_successor_first(agent))
    }

    /// The placements for which the leader is to begin a migration now, and why.
    pub fn giving_way(&self) -> Vec<(Arc<Placement>, MigrationCause)> {
        let displaced = self
            .index
            .displaced
            .iter()
            .filter_map(|id| self.placements.get(id));
        let outdated = self
            .rolling_by_handover()
            .flat_map(|agent| self.due_for_handover(agent));
        let all = displaced.map(|one| (one.clone(), MigrationCause::Preemption));
        let all = all.chain(outdated.map(|one| (one, MigrationCause::Update)));
        all.filter(|(one, _)| !self.index.moving.contains_key(&one.replica))
            .collect()
    }

    /// Why one placement is among those, if it is.
    pub(crate) fn gives_way(&self, placement: &Placement) -> Option<MigrationCause> {
        let agent = self.agents.get(&placement.replica.agent)?;
        if self.index.moving.contains_key(&placement.replica) {
            None
        } else if self.index.displaced.contains(&placement.id) {
            Some(MigrationCause::Preemption)
        } else {
            let is_due = self
                .due_for_handover(agent)
                .iter()
                .any(|one| one.id == placement.id);
            is_due.then_some(MigrationCause::Update)
        }
    }

    pub(super) fn evict(&mut self, id: PlacementId) -> Decision {
        let known = self.placements.get(&id).cloned();
        match known.and_then(|known| Some((self.gives_way(&known)?, known))) {
            Some((MigrationCause::Update, known)) => self.replace_outdated(&known),
            Some((_, known)) => self.stop_placement(&known, self.reasons().preempted()),
            None => {
                return Err(Rejection::Busy(
                    "the state has changed since the eviction was planned".into(),
                ));
            }
        }
        Ok(Outcome::Done)
    }

    /// The last migration of a placement, if that was for this cause and has left it where it is.
    pub fn undone_for(&self, placement: &Placement, cause: MigrationCause) -> Option<&Arc<Migration>> {
        let last = self.last_migration(placement.replica);
        last.filter(|last| {
            (last.source, last.cause, last.step) == (placement.id, cause, MigrationStep::Undone)
        })
    }
}
