//! Keeps the last checkpoints of earlier generations, and restores them in a rollback.
//!
//! A restore point is the revision of an update that replaced an agent's processes. The old processes save after that revision, but
//! under older epochs. So a replica's checkpoint at a point is the last one whose epoch is older than the point.
//!
//! A restore copies that checkpoint when the replica's next epoch begins, so the last save of a stopping process cannot undo it.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    State,
    command::Rejection,
    model::{
        Agent, AgentId, AgentSpec, Checkpoint, EventType, Generation, PastSpec, ReplicaId, Revision, Subject,
        sentences,
    },
};

/// The end of a generation whose successor runs a different process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestorePoint {
    generation: Generation,
    revision: Revision,
    worked: bool,
}

impl State {
    fn points_of(&self, agent: AgentId) -> &[RestorePoint] {
        self.restore_points.get(&agent).map_or(&[], |points| points)
    }

    /// Records that `next` replaces an agent's spec. Up to three points remain: this one, the last one that worked, and the one that
    /// `next` returns to, because damaged data is often noticed only after the code has been rolled back.
    pub(crate) fn add_restore_point(&mut self, agent: &Agent, next: &AgentSpec, worked: bool) {
        let mut points = self.points_of(agent.id).to_vec();
        let is_returned_to = |point: &RestorePoint| {
            agent
                .spec_of(point.generation)
                .is_some_and(|spec| spec.runs_as(next))
        };
        let returned_to = points.iter().copied().rfind(is_returned_to);
        let newest = RestorePoint {
            generation: agent.generation,
            revision: self.revision,
            worked: worked && returned_to.is_none(),
        };
        points.push(newest);
        let kept = [
            Some(newest),
            points.iter().copied().rfind(|point| point.worked),
            returned_to,
        ];
        points.retain(|point| kept.contains(&Some(*point)));
        self.restore_points.insert(agent.id, Arc::from(points));
    }

    fn checkpoint_at(&self, replica: ReplicaId, point: RestorePoint) -> Option<Checkpoint> {
        // An operator's checkpoint has no epoch.
        let written = |one: &Checkpoint| if one.epoch == 0 { one.version } else { one.epoch };
        self.checkpoints(replica)
            .iter()
            .copied()
            .rfind(|one| written(one) < point.revision)
    }

    /// The earlier generation whose last checkpoint this is, if it is kept for a rollback.
    pub fn kept_for(&self, replica: ReplicaId, version: Revision) -> Option<Generation> {
        let point = self.points_of(replica.agent).iter().find(|point| {
            let has_ended = self.active(replica).is_none_or(|one| one.epoch >= point.revision);
            has_ended
                && self
                    .checkpoint_at(replica, **point)
                    .is_some_and(|one| one.version == version)
        });
        point.map(|point| point.generation)
    }

    /// The versions of a replica's checkpoints that are kept for a rollback.
    pub(super) fn kept_for_rollbacks(&self, replica: ReplicaId) -> impl Iterator<Item = Revision> {
        let points = self.points_of(replica.agent).iter();
        points
            .filter(move |point| self.active(replica).is_none_or(|one| one.epoch >= point.revision))
            .filter_map(move |point| Some(self.checkpoint_at(replica, *point)?.version))
    }

    /// The version of the checkpoint that a rollback or a restore has chosen for the replica's next start.
    pub fn pending_restore(&self, replica: ReplicaId) -> Option<Revision> {
        self.restores.get(&replica).copied()
    }

    /// The checkpoints that take an agent's data back to `past`. Replicas that have not left that generation need none.
    pub(crate) fn plan_restore(
        &self,
        agent: &Agent,
        past: &PastSpec,
    ) -> Result<Vec<(ReplicaId, Revision)>, Rejection> {
        let (name, generation) = (&agent.spec.name, past.generation);
        let missing = |owner: String| {
            Rejection::Busy(format!(
                "{owner} has no intact checkpoint of generation {generation}: run `quorate agent checkpoint ls {name}` to see \
                 which generations have one, or roll back without restoring data"
            ))
        };
        // Scaling, for example, makes a generation but no point.
        let is_same_process = |later| agent.spec_of(later).is_some_and(|spec| spec.runs_as(&past.spec));
        let saved: BTreeSet<_> = self
            .checkpoints_of(agent.id)
            .map(|(replica, _)| replica)
            .collect();
        let point = self
            .points_of(agent.id)
            .iter()
            .find(|point| point.generation >= generation);
        let point =
            point.filter(|point| !saved.is_empty() && (generation..=point.generation).all(is_same_process));
        let point = *point.ok_or_else(|| missing(format!("agent `{name}`")))?;

        let mut plan = Vec::new();
        for replica in saved
            .into_iter()
            .chain(agent.replica_ids())
            .collect::<BTreeSet<_>>()
        {
            let wanted = self.checkpoint_at(replica, point);
            let has_run = agent
                .replica(replica.ordinal)
                .is_some_and(|one| one.epoch >= point.revision);
            if !has_run && wanted == self.checkpoint(replica) {
                continue;
            }
            match wanted.filter(|one| self.has_intact_data(replica, one)) {
                Some(wanted) => plan.push((replica, wanted.version)),
                None if replica.ordinal > agent.spec.replicas => {}
                None => return Err(missing(format!("replica {name}/{}", replica.ordinal))),
            }
        }
        Ok(plan)
    }

    /// Replaces the pending restores of an agent.
    pub(crate) fn set_restores(&mut self, agent: AgentId, plan: Vec<(ReplicaId, Revision)>) {
        let of = |ordinal| ReplicaId { agent, ordinal };
        let earlier: Vec<_> = self
            .restores
            .range(of(0)..=of(u32::MAX))
            .map(|(id, _)| *id)
            .collect();
        for replica in earlier {
            self.restores.remove(&replica);
        }
        self.restores.extend(plan);
    }

    /// Whether a replica has to be placed by a later entry. A checkpoint's version is its entry's revision, and is unique in its agent.
    pub(crate) fn must_defer_restore(&self, replica: ReplicaId) -> bool {
        let is_taken = |all: &[Checkpoint]| all.last().is_some_and(|one| one.version == self.revision);
        self.restores.contains_key(&replica)
            && self.checkpoints_of(replica.agent).any(|(_, all)| is_taken(all))
    }

    /// Removes a replica's pending restore, and returns its checkpoint.
    pub(super) fn take_restore(&mut self, replica: ReplicaId) -> Option<Checkpoint> {
        let version = self.pending_restore(replica)?;
        self.restores.remove(&replica);
        self.checkpoints(replica)
            .iter()
            .copied()
            .find(|one| one.version == version)
    }

    /// Carries out the pending restore of a replica whose epoch begins. The new version supersedes any directory in a container.
    pub(super) fn restore_checkpoint(&mut self, replica: ReplicaId) {
        let Some(wanted) = self.take_restore(replica) else {
            return;
        };
        // The last save has failed. A runner sets a directory aside, but overwrites volumes, which have the only copy of those writes.
        if self.has_unsaved_volumes(replica) {
            let name = self.agent(replica.agent).map(|agent| agent.spec.name.clone());
            let reason = sentences::cancelled_restore(replica.ordinal);
            return self.tell_of(Subject::Agent(replica.agent), name, (EventType::Failed, reason));
        }
        let from = if self.is_v4() { wanted.version } else { 0 };
        let content = self.content_of(replica, wanted.version);
        self.add_copy(replica, (0, from), wanted.blob, content);
    }
}
