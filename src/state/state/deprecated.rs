//! Names of earlier releases, kept so that programs which use them still compile.

use std::{collections::BTreeSet, sync::Arc};

use super::State;
use crate::{
    command::{Command, Outcome, Rejection},
    model::{
        Agent, ContainerId, Revision, Tables,
        hub::{HubCaller, HubError},
    },
};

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

/// The former name of [`ResolvedCaller`](super::ResolvedCaller).
#[deprecated(note = "use `state::ResolvedCaller`")]
pub type Correspondent = super::ResolvedCaller;

impl State {
    /// The former name of [`Self::simulate`].
    ///
    /// # Errors
    /// The same as for that method.
    #[deprecated(note = "use `simulate`")]
    pub fn suppose(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        self.simulate(command)
    }
}

impl State {
    /// The former name of [`Self::resolve_caller`].
    ///
    /// # Errors
    /// The same as for that method.
    #[deprecated(note = "use `resolve_caller`")]
    pub fn correspondent(&self, party: &HubCaller) -> Result<super::ResolvedCaller, HubError> {
        self.resolve_caller(party)
    }
}
