//! Containers that were stopped in order: after a while their records are forgotten.

use std::{sync::Arc, time::Duration};

use crate::{
    command::Outcome,
    model::{Container, ContainerId, Timestamp},
    state::{Decision, State},
};

impl State {
    /// When a stopped container's record is due to be forgotten. A worker stays, because its engine may still run containers.
    #[doc(hidden)]
    pub fn forgotten_at(&self, container: &Container, after: Duration) -> Option<Timestamp> {
        let at = container.forgotten_at(after);
        at.filter(|_| self.engine_of_worker(container.id).is_none())
    }

    /// Forgets those of these containers that were stopped so long ago by log time, and have not come back.
    pub(super) fn forget_stopped(&mut self, ids: &[ContainerId], after: Duration) -> Decision {
        for id in ids {
            let known = self.containers.get(id).cloned();
            let due =
                |known: &Arc<Container>| self.forgotten_at(known, after).is_some_and(|at| at <= self.now);
            if let Some(known) = known.filter(due) {
                self.drop_container(&known);
            }
        }
        Ok(Outcome::Done)
    }
}
