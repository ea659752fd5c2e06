//! The list of placements as it arrives: specs and inputs, then the list in parts, or its changes.
//!
//! Whatever is out of order ends the session, and the next one begins with everything.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    agents::inputs::Inputs,
    error::SessionError,
    model::{
        AgentId, AgentSpec, Checkpoint, Generation, InputKey, InputValue, PlacementId, Revision,
        session::{Assignment, ListChanges, UseCounts},
    },
};

/// Placements of one container, and specs besides those that its list names, at most.
const MAX: usize = 100_000;

/// A placement that shall be here, with what it is to run and where it begins.
pub(crate) type Listed = (Assignment, Arc<AgentSpec>, Inputs, Option<Checkpoint>);

/// The effect of a frame with changes.
#[derive(Debug)]
pub(crate) enum ListUpdate {
    /// All placements.
    Whole(Vec<Listed>),
    /// The difference from the previous list of this session.
    Partial {
        changed: Vec<Listed>,
        removed: Vec<PlacementId>,
    },
}

/// The keys of the specs, inputs and checkpoints that have arrived since the last list.
#[derive(Debug, Default)]
struct Arrivals {
    specs: BTreeSet<(AgentId, Generation)>,
    inputs: BTreeSet<InputKey>,
    checkpoints: BTreeSet<PlacementId>,
}

/// The specs, inputs, checkpoints and parts of a placement list that have been received in one session.
#[derive(Debug, Default)]
pub(crate) struct IncomingList {
    specs: BTreeMap<(AgentId, Generation), Arc<AgentSpec>>,
    inputs: Inputs,
    checkpoints: BTreeMap<PlacementId, Checkpoint>,
    revision: Revision,
    parts: Vec<Assignment>,
    /// The current list of this session, with all changes applied.
    whole: Option<BTreeMap<PlacementId, Assignment>>,
    /// How often the placements of the current list name each spec and input.
    spec_uses: UseCounts<(AgentId, Generation)>,
    input_uses: UseCounts<InputKey>,
    arrivals: Arrivals,
    /// Whether the next changes must yield all placements, because those that they do not name may be affected too.
    needs_whole: bool,
}

impl IncomingList {
    /// Takes what a generation of an agent is to run.
    ///
    /// # Errors
    /// When there are too many.
    pub(crate) fn spec(
        &mut self,
        agent: AgentId,
        generation: Generation,
        spec: Arc<AgentSpec>,
    ) -> Result<(), SessionError> {
        self.needs_whole |= self.spec_uses.contains(&(agent, generation));
        self.arrivals.specs.insert((agent, generation));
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
    pub(crate) fn input(&mut self, key: InputKey, value: Option<InputValue>) -> Result<(), SessionError> {
        self.needs_whole |= self.input_uses.contains(&key);
        if let Some(value) = value {
            self.arrivals.inputs.insert(key.clone());
            self.inputs.insert(key, value);
        } else {
            self.arrivals.inputs.remove(&key);
            self.inputs.remove(&key);
        }
        (self.inputs.len() <= MAX)
            .then_some(())
            .ok_or(SessionError::Unexpected("too many configs and secrets"))
    }

    /// Takes the latest checkpoint of a placement.
    ///
    /// # Errors
    /// When there are too many.
    pub(crate) fn checkpoint(
        &mut self,
        placement: PlacementId,
        checkpoint: Checkpoint,
    ) -> Result<(), SessionError> {
        self.arrivals.checkpoints.insert(placement);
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

    fn spec_of(&self, one: &Assignment) -> Result<Arc<AgentSpec>, SessionError> {
        self.specs
            .get(&named(one))
            .cloned()
            .ok_or(SessionError::Unexpected(
                "a placement list that refers to a spec that was not sent",
            ))
    }

    fn listed(&self, one: &Assignment) -> Result<Listed, SessionError> {
        let spec = self.spec_of(one)?;
        let (inputs, checkpoint) = (
            self.inputs_of(&spec),
            self.checkpoints.get(&one.placement).copied(),
        );
        Ok((one.clone(), spec, inputs, checkpoint))
    }

    /// Counts the spec and inputs of a new entry.
    fn acquire(&mut self, one: &Assignment) -> Result<(), SessionError> {
        let spec = self.spec_of(one)?;
        self.spec_uses.acquire(named(one));
        for (key, _) in spec.inputs() {
            self.input_uses.acquire(key);
        }
        Ok(())
    }

    /// Forgets the spec and inputs of a former entry, unless other entries name them.
    fn release(&mut self, one: &Assignment) -> Result<(), SessionError> {
        let spec = self.spec_of(one)?;
        if self.spec_uses.release(&named(one)) {
            self.specs.remove(&named(one));
        }
        for (key, _) in spec.inputs() {
            if self.input_uses.release(&key) {
                self.inputs.remove(&key);
            }
        }
        Ok(())
    }

    /// Notes that the last list was not put into effect, so that the next changes yield all placements.
    pub(crate) fn note_ignored(&mut self) {
        self.needs_whole = true;
    }

    /// Applies changes to the current list.
    ///
    /// # Errors
    /// When there is no such list, another one is arriving, or the result is too long or names a spec that did not come.
    pub(crate) fn changes(
        &mut self,
        revision: Revision,
        changes: ListChanges,
    ) -> Result<ListUpdate, SessionError> {
        let list = self.whole.take().filter(|_| self.parts.is_empty());
        let mut list = list.ok_or(SessionError::Unexpected("changes without a whole placement list"))?;
        if self.needs_whole {
            let whole = self.part(revision, changes.apply(list.into_values().collect()), true)?;
            return Ok(ListUpdate::Whole(whole.unwrap_or_default()));
        }
        let ListChanges { changed, removed } = changes;
        let arrivals = std::mem::take(&mut self.arrivals);
        let (mut affected, mut former) = (arrivals.checkpoints, Vec::new());
        for one in changed {
            self.acquire(&one)?;
            affected.insert(one.placement);
            former.extend(list.insert(one.placement, one));
        }
        former.extend(removed.iter().filter_map(|id| list.remove(id)));
        if list.len() > MAX {
            return Err(SessionError::Unexpected("a list with too many placements"));
        }
        // Released last, because a new entry may name the same spec or input as a former one.
        for one in &former {
            self.release(one)?;
        }
        for key in arrivals.specs.iter().filter(|key| !self.spec_uses.contains(key)) {
            self.specs.remove(key);
        }
        for key in arrivals
            .inputs
            .iter()
            .filter(|key| !self.input_uses.contains(key))
        {
            self.inputs.remove(key);
        }
        for id in affected
            .iter()
            .chain(&removed)
            .filter(|id| !list.contains_key(*id))
        {
            self.checkpoints.remove(id);
        }
        let changed = affected.iter().filter_map(|id| list.get(id));
        let changed = changed
            .map(|one| self.listed(one))
            .collect::<Result<Vec<_>, _>>()?;
        self.whole = Some(list);
        Ok(ListUpdate::Partial { changed, removed })
    }

    /// Takes a part of a list, and gives the list if it is whole.
    ///
    /// # Errors
    /// When it is not part of the list that is arriving, too long, or names a spec that did not come.
    pub(crate) fn part(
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
        let list: BTreeMap<_, _> = parts.iter().map(|one| (one.placement, one.clone())).collect();
        (self.spec_uses, self.input_uses) = (UseCounts::default(), UseCounts::default());
        (self.arrivals, self.needs_whole) = (Arrivals::default(), false);
        for one in list.values() {
            self.acquire(one)?;
        }
        self.whole = Some(list);
        parts
            .iter()
            .map(|one| self.listed(one))
            .collect::<Result<_, _>>()
            .map(Some)
    }
}

/// The key of the spec that a placement runs.
fn named(one: &Assignment) -> (AgentId, Generation) {
    (one.replica.agent, one.generation)
}

#[cfg(test)]
#[path = "list_tests.rs"]
mod tests;
