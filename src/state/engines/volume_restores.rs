//! Decides whether an operator may replace the saved volumes of an agent.

use super::volumes::first_replica;
use crate::{
    State,
    command::Rejection,
    model::{Agent, Mount, ReplicaId, Revision},
};

impl State {
    /// Rejects restoring these checkpoints if the runner could not overwrite the agent's volumes, or that would lose data.
    pub(crate) fn check_volumes_restorable(
        &self,
        agent: &Agent,
        plan: &[(ReplicaId, Revision)],
    ) -> Result<(), Rejection> {
        if plan.is_empty() || !self.has_saved_volumes(agent) {
            return Ok(());
        }
        let (spec, replica) = (&*agent.spec, first_replica(agent));
        let project = self.home_of(spec).map(|(name, _)| self.project_agents(name));
        let has_other_writer = |mount: &Mount| {
            let mut agents = project.iter().flatten();
            spec.saves_volume(mount) && agents.any(|other| other.spec.also_writes(spec, mount))
        };
        let is_upload = |(id, version): &(ReplicaId, Revision)| {
            let mut all = self.checkpoints(*id).iter();
            all.any(|one| one.version == *version && !one.incremental)
        };
        let is_unsaved = match self.active(replica) {
            Some(placement) => placement.save_failure().is_some(),
            None => self.open_directory_of(replica).is_some(),
        };
        let why = if spec.replicas > 1 || spec.mounts().iter().any(has_other_writer) {
            "another replica or agent writes to them too; remove that writer first"
        } else if plan.iter().any(is_upload) {
            "that checkpoint is from before they were saved; choose a later one"
        } else if is_unsaved {
            "they have writes that are in no save, which would be lost; let the agent run until a save succeeds"
        } else {
            return Ok(());
        };
        Err(Rejection::Busy(format!(
            "the volumes of agent `{}` cannot be restored: {why}",
            spec.name
        )))
    }

    /// Whether a replica that has no process has left writes in its saved volumes that are in no save.
    pub(crate) fn has_unsaved_volumes(&self, replica: ReplicaId) -> bool {
        self.open_directory_of(replica).is_some()
            && self
                .agent(replica.agent)
                .is_some_and(|agent| self.has_saved_volumes(agent))
    }

    /// Rejects an upload for an agent with saved volumes. A runner restores volumes only from a save.
    pub(crate) fn check_no_saved_volumes(&self, agent: &Agent) -> Result<(), Rejection> {
        match self.has_saved_volumes(agent) {
            false => Ok(()),
            true => Err(Rejection::Busy(format!(
                "agent `{}` has volumes, which an upload does not overwrite: go back to an earlier save with \
                 `quorate agent restore`, or copy the files in with `quorate agent exec`",
                agent.spec.name
            ))),
        }
    }
}
