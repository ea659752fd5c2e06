//! The list of placements as it arrives: specs and inputs, then the list in parts, or its changes.
//!
//! Whatever is out of order ends the session, and the next one begins with everything.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    model::{
        AgentId, AgentSpec, Checkpoint, Generation, InputKey, InputValue, PlacementId, Revision,
        session::{Assignment, ListChanges},
    },
    runner::{agents::inputs::Inputs, error::SessionError},
};

/// Placements of one container, and specs besides those that its list names, at most.
const MAX: usize = 100_000;

/// A placement that shall be here, with what it is to run and where it begins.
pub(in crate::runner) type Listed = (Assignment, Arc<AgentSpec>, Inputs, Option<Checkpoint>);

/// The specs, inputs, checkpoints and parts of a placement list that have been received in one session.
#[derive(Debug, Default)]
pub(in crate::runner) struct IncomingList {
    specs: BTreeMap<(AgentId, Generation), Arc<AgentSpec>>,
    inputs: Inputs,
    checkpoints: BTreeMap<PlacementId, Checkpoint>,
    revision: Revision,
    parts: Vec<Assignment>,
    /// The current list of this session, with all changes applied.
    whole: Option<Vec<Assignment>>,
}

impl IncomingList {
    /// Takes what a generation of an agent is to run.
    ///
    /// # Errors
    /// When there are too many.
    pub(in crate::runner) fn spec(
        &mut self,
        agent: AgentId,
        generation: Generation,
        spec: Arc<AgentSpec>,
    ) -> Result<(), SessionError> {
        self.specs.insert((agent, generation), spec);
        if self.specs.len() > 2 * MAX {
            return Err(SessionError::Unexpected("too many specs"));
        }
        Ok(())
    }

    /// Takes the value of a config or secret, or that it has none.
    ///
    /// # Errors
    /// When there are too many.
    pub(in crate::runner) fn input(
        &mut self,
        key: InputKey,
        value: Option<InputValue>,
    ) -> Result<(), SessionError> {
        match value {
            Some(value) => self.inputs.insert(key, value),
            None => self.inputs.remove(&key),
        };
        (self.inputs.len() <= MAX)
            .then_some(())
            .ok_or(SessionError::Unexpected("too many configs and secrets"))
    }

    /// Takes the latest checkpoint of a placement.
    ///
    /// # Errors
    /// When there are too many.
    pub(in crate::runner) fn checkpoint(
        &mut self,
        placement: PlacementId,
        checkpoint: Checkpoint,
    ) -> Result<(), SessionError> {
        self.checkpoints.insert(placement, checkpoint);
        (self.checkpoints.len() <= 2 * MAX)
            .then_some(())
            .ok_or(SessionError::Unexpected("too many checkpoints"))
    }

    fn inputs_of(&self, spec: &AgentSpec) -> Inputs {
        let known = spec
            .inputs()
            .filter_map(|(key, _)| self.inputs.get(&key).map(|value| (key, value.clone())));
        known.collect()
    }

    /// Applies changes to the current list, and returns the new one.
    ///
    /// # Errors
    /// When there is no such list, another one is arriving, or [`Self::part`] rejects the result.
    pub(in crate::runner) fn changes(
        &mut self,
        revision: Revision,
        changes: ListChanges,
    ) -> Result<Option<Vec<Listed>>, SessionError> {
        let old = self.whole.take().filter(|_| self.parts.is_empty());
        let old = old.ok_or(SessionError::Unexpected("changes without a whole placement list"))?;
        self.part(revision, changes.apply(old), true)
    }

    /// Takes a part of a list, and gives the list if it is whole.
    ///
    /// # Errors
    /// When it is not part of the list that is arriving, too long, or names a spec that did not come.
    pub(in crate::runner) fn part(
        &mut self,
        revision: Revision,
        placements: Vec<Assignment>,
        last: bool,
    ) -> Result<Option<Vec<Listed>>, SessionError> {
        if !self.parts.is_empty() && self.revision != revision {
            return Err(SessionError::Unexpected("a part of a different placement list"));
        }
        self.revision = revision;
        self.parts.extend(placements);
        if self.parts.len() > MAX {
            return Err(SessionError::Unexpected("a list with too many placements"));
        }
        if !last {
            return Ok(None);
        }
        let named = |one: &Assignment| (one.replica.agent, one.generation);
        let parts = std::mem::take(&mut self.parts);
        let keep: BTreeSet<_> = parts.iter().map(named).collect();
        self.specs.retain(|key, _| keep.contains(key));
        self.inputs = self
            .specs
            .values()
            .flat_map(|spec| self.inputs_of(spec))
            .collect();
        let told = |one: &Assignment| Some((one.placement, *self.checkpoints.get(&one.placement)?));
        self.checkpoints = parts.iter().filter_map(told).collect();
        self.whole = Some(parts.clone());
        let whole = parts.into_iter().map(|one| {
            let spec = self.specs.get(&named(&one));
            let spec = spec.ok_or(SessionError::Unexpected(
                "a placement list that refers to a spec that was not sent",
            ))?;
            let checkpoint = self.checkpoints.get(&one.placement).copied();
            Ok((one, spec.clone(), self.inputs_of(spec), checkpoint))
        });
        whole.collect::<Result<_, _>>().map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{PlacementId, PlacementRole, ReplicaId};

    fn assigned(n: u64, generation: Generation) -> Assignment {
        Assignment {
            placement: PlacementId(n),
            replica: ReplicaId {
                agent: AgentId(n),
                ordinal: 1,
            },
            epoch: 5,
            generation,
            role: PlacementRole::Active,
            run: true,
        }
    }

    fn spec() -> Arc<AgentSpec> {
        Arc::new(serde_json::from_value(serde_json::json!({"name": "a", "command": "sh"})).unwrap())
    }

    #[test]
    fn a_list_is_whole_with_its_last_part() {
        let mut arriving = IncomingList::default();
        for n in 1..=2 {
            arriving.spec(AgentId(n), 1, spec()).unwrap();
        }
        assert_eq!(arriving.part(7, vec![assigned(1, 1)], false).unwrap(), None);
        let whole = arriving.part(7, vec![assigned(2, 1)], true).unwrap().unwrap();
        let ids: Vec<_> = whole.iter().map(|(one, ..)| one.placement.0).collect();
        assert_eq!(ids, [1, 2]);
        assert_eq!(
            arriving
                .part(8, vec![assigned(2, 1)], true)
                .unwrap()
                .unwrap()
                .len(),
            1
        );
    }

    #[test]
    fn changes_apply_to_the_last_whole_list_only() {
        let changes = || ListChanges {
            changed: vec![assigned(3, 1)],
            removed: vec![PlacementId(1)],
        };
        let mut arriving = IncomingList::default();
        for n in 1..=2 {
            arriving.spec(AgentId(n), 1, spec()).unwrap();
        }
        arriving.changes(6, ListChanges::default()).unwrap_err();
        arriving
            .part(7, vec![assigned(1, 1), assigned(2, 1)], true)
            .unwrap();
        arriving.spec(AgentId(3), 1, spec()).unwrap();
        let whole = arriving.changes(8, changes()).unwrap().unwrap();
        let ids: Vec<_> = whole.iter().map(|(one, ..)| one.placement.0).collect();
        assert_eq!(ids, [2, 3]);
        arriving.part(9, vec![assigned(2, 1)], false).unwrap();
        arriving.changes(9, changes()).unwrap_err();
    }

    #[test]
    fn what_is_out_of_order_is_refused() {
        let mut arriving = IncomingList::default();
        arriving.spec(AgentId(1), 1, spec()).unwrap();
        arriving.part(7, vec![assigned(1, 1)], false).unwrap();
        arriving.part(8, vec![], true).unwrap_err();

        let mut arriving = IncomingList::default();
        arriving.spec(AgentId(1), 1, spec()).unwrap();
        arriving.part(7, vec![assigned(1, 2)], true).unwrap_err();

        // What a whole list does not name is forgotten, as the manager knows.
        let mut arriving = IncomingList::default();
        arriving.spec(AgentId(1), 1, spec()).unwrap();
        arriving.part(7, vec![], true).unwrap();
        arriving.part(8, vec![assigned(1, 1)], true).unwrap_err();
    }
}
