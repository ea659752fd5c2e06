//! Names of earlier releases, kept so that programs which use them still compile.

use std::{collections::BTreeSet, sync::Arc};

use super::State;
use crate::model::{Agent, ContainerId, Revision, Tables};

impl State {
    /// The agents that have a replica in a container, each once.
    #[deprecated(note = "use `placements_in`")]
    pub fn agents_of(&self, id: ContainerId) -> impl Iterator<Item = Arc<Agent>> {
        let agents: BTreeSet<_> = self
            .placements_in(id)
            .map(|placement| placement.replica.agent)
            .collect();
        agents.into_iter().filter_map(|agent| self.agent(agent).cloned())
    }

    /// The revision of the last change to any object other than a config.
    #[deprecated(note = "use `tables().of(Tables::OBJECTS)`")]
    pub fn objects_revision(&self) -> Revision {
        self.tables().of(Tables::OBJECTS)
    }
}
