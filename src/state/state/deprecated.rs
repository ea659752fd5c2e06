//! Names of earlier releases, kept so that programs which use them still compile.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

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

/// Serializes the bytes of [`State::write_to`], which new code should call directly.
impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut snapshot = Vec::new();
        self.write_to(&mut snapshot).map_err(ser::Error::custom)?;
        snapshot.serialize(serializer)
    }
}

/// Passes the serialized bytes to [`State::read_from`], which new code should call directly.
impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::read_from(Vec::<u8>::deserialize(deserializer)?.as_slice()).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::fixture::StateFixture;

    #[test]
    fn a_state_survives_a_round_trip_through_serde() {
        let state = StateFixture::with_containers(2).state;
        let json = serde_json::to_string(&state).unwrap();
        let copy: State = serde_json::from_str(&json).unwrap();
        assert_eq!(
            (copy.revision(), copy.containers(None).count()),
            (state.revision(), 2)
        );
        assert_eq!(serde_json::to_string(&copy).unwrap(), json);
        assert!(serde_json::from_str::<State>("[1, 2, 3]").is_err());
    }
}
