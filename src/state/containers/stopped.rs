//! Containers that were stopped in order: after a while their records are forgotten.

use std::{sync::Arc, time::Duration};

use crate::{
    command::Outcome,
    model::{Container, ContainerId},
    state::{Decision, State},
};

impl State {
    /// Forgets those of these containers that were stopped so long ago by log time, and have not come back.
    pub(super) fn forget_stopped(&mut self, ids: &[ContainerId], after: Duration) -> Decision {
        for id in ids {
            let known = self.containers.get(id).cloned();
            let due = |known: &Arc<Container>| known.forgotten_at(after).is_some_and(|at| at <= self.now);
            if let Some(known) = known.filter(due) {
                self.drop_container(&known);
            }
        }
        Ok(Outcome::Done)
    }
}
