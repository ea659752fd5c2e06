//! Finds a save in a replica's history, and restarts the replica from it.
//!
//! As in a [rollback](super::restore_points), the save is copied when the replica's next epoch begins. By then the old process has
//! made its last save, which is what a later restore can return to.

use std::{sync::Arc, time::Duration};

use super::checkpoint::no_replica;
use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{
        Agent, Checkpoint, Desired, ReplicaId, Timestamp,
        save::{SaveChoice, rfc_3339},
    },
};

/// A time may be this far ahead of the cluster's clock, because it may come from another one.
const CLOCK_SKEW: Duration = Duration::from_secs(5);

/// Lists the saves on both sides of position `at`.
fn nearest(all: &[Checkpoint], at: usize) -> String {
    let near = &all[at.saturating_sub(1)..all.len().min(at + 1)];
    let named = near
        .iter()
        .map(|one| format!("version {} of {}", one.version, rfc_3339(one.at)));
    match &Vec::from_iter(named)[..] {
        [] => "it has no saves yet".into(),
        [only] => format!("the nearest is {only}"),
        both => format!("the nearest are {}", both.join(" and ")),
    }
}

impl State {
    /// The checkpoint that `choice` names.
    ///
    /// # Errors
    /// `Missing`, with the nearest checkpoints.
    pub fn find_save(
        &self,
        replica: ReplicaId,
        choice: SaveChoice,
        now: Timestamp,
    ) -> Result<Checkpoint, Rejection> {
        let all = self.checkpoints(replica);
        let (what, position) = match choice {
            SaveChoice::Version(version) => match all.binary_search_by_key(&version, |one| one.version) {
                Ok(at) => return Ok(all[at]),
                Err(at) => (format!("with version {version}"), at),
            },
            SaveChoice::At(time) if time > now.after(CLOCK_SKEW) => (
                format!("at {}, which is in the future", rfc_3339(time)),
                all.len(),
            ),
            SaveChoice::At(time) => match all.partition_point(|one| one.at <= time) {
                0 => (format!("as old as {}", rfc_3339(time)), 0),
                after if self.stands_for(replica, after - 1, time, now) => return Ok(all[after - 1]),
                after => (format!("from around {}", rfc_3339(time)), after),
            },
        };
        Err(Rejection::Missing(format!(
            "replica {}/{} has no save {what}: {}",
            self.agent_name(replica),
            replica.ordinal,
            nearest(all, position)
        )))
    }

    pub(super) fn restore_save(&mut self, replica: ReplicaId, to: SaveChoice) -> Decision {
        let agent = self.agents.get(&replica.agent).map(Arc::clone);
        let agent = agent.ok_or_else(|| no_replica(replica))?;
        let save = self.find_save(replica, to, self.now)?;
        if let Some(why) = self.restore_obstacle(&agent, replica, &save) {
            return Err(Rejection::Busy(format!(
                "replica {}/{} cannot be restored: {why}",
                agent.spec.name, replica.ordinal
            )));
        }
        self.check_volumes_restorable(&agent, &[(replica, save.version)])?;
        self.restores.insert(replica, save.version);
        self.touch_agent(agent.id);
        // A job is not run again, and a stopped replica is not started.
        if agent.desired == Desired::Running && !agent.spec.is_job() && replica.ordinal <= agent.spec.replicas
        {
            let (now, reason) = (self.now, format!("restoring save {}", save.version));
            self.change_replica(replica, |one| one.begin_anew(now));
            if let Some(placement) = self.active(replica).cloned() {
                self.stop_placement(&placement, &reason);
            }
            self.wake_one(agent.id, Some(replica.ordinal), &reason);
        }
        Ok(Outcome::CheckpointSaved(save))
    }

    fn restore_obstacle(&self, agent: &Agent, replica: ReplicaId, save: &Checkpoint) -> Option<&'static str> {
        if agent.desired == Desired::Removed {
            Some("its agent is being deleted")
        } else if self.index.moving.contains_key(&replica) {
            Some("it is being migrated; try again afterwards")
        } else if agent.spec.is_job() && self.active(replica).is_some_and(|one| !one.is_terminal()) {
            Some("its job is running; wait for it, or stop it")
        } else if !self.has_intact_data(replica, save) {
            Some("no manager has an intact copy of that save; choose another one")
        } else if agent.spec.has_state_dir()
            && save.epoch != 0
            && self.unchunked(replica, &[*save]).count() > 0
        {
            Some("that checkpoint is from before it had a state directory; choose a later one")
        } else {
            None
        }
    }

    pub(super) fn has_intact_data(&self, replica: ReplicaId, checkpoint: &Checkpoint) -> bool {
        let parts = self.parts_of(replica, checkpoint);
        parts.iter().all(|part| !self.is_blob_lost(part.id))
    }

    /// Whether the latest checkpoint is a restored copy from which no process has started.
    pub(super) fn has_fresh_restore(&self, replica: ReplicaId) -> bool {
        self.checkpoint(replica).is_some_and(|one| one.restored_from != 0) && !self.is_writing(replica)
    }

    /// The checkpoint from which a runner starts the replica. `restored_from` makes it overwrite the volumes, and is cleared once a
    /// process has started, because the volumes may then have writes that are in no save.
    pub fn starting_checkpoint(&self, replica: ReplicaId) -> Option<Checkpoint> {
        let mut latest = self.checkpoint(replica)?;
        if !self.has_fresh_restore(replica) {
            latest.restored_from = 0;
        }
        Some(latest)
    }
}
