//! The list of a container's placements on its way to the runner: specs, inputs and checkpoints first, each once, then the list in
//! parts, or only its changes. Each list is finished before the next begins, so that frequent changes cannot starve the runner.
//!
//! A list is updated from the placements that the state's journal names. All placements are read for the first list, and
//! whenever the journal cannot tell what has changed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use crate::{
    consensus::MAX_PROPOSAL_BYTES,
    model::{
        AgentId, ContainerId, Generation, InputKey, InputValue, ObjectKind, Placement, PlacementId, Revision,
        Tables,
        session::{Assignment, FromManager, LIST_PART, ListChanges, MAX_FRAME_BYTES, UseCounts},
    },
    security::{Keyring, SecurityError},
    state::State,
};

use super::{desired::assignments, secret_env};

// What the log has taken can be told: a spec in a frame is hardly larger than in the command that deployed it.
const _: () = assert!(MAX_PROPOSAL_BYTES + (1 << 10) < MAX_FRAME_BYTES);

/// A list of up to this many placements takes a few hundred bytes, and is always sent whole.
const SHORT_LIST: usize = 16;

const INPUT_TABLES: Tables = Tables::of(&[ObjectKind::Config, ObjectKind::Secret]);

/// What a session has told, and is telling, of its container's placements.
#[derive(Default)]
pub(in crate::session) struct Lists {
    /// The list that was begun last.
    told: BTreeMap<PlacementId, Assignment>,
    /// `None` before the first list.
    basis: Option<Basis>,
    /// The specs that the runner has once that list is whole, each with the inputs that it names.
    specs: BTreeMap<(AgentId, Generation), Vec<InputKey>>,
    /// How many placements of the list name each spec.
    spec_uses: UseCounts<(AgentId, Generation)>,
    /// How often those specs name each config and secret.
    input_uses: UseCounts<InputKey>,
    /// The versions of the configs and secrets that the runner has.
    inputs: BTreeMap<InputKey, Revision>,
    /// The versions of the checkpoints that the runner was told of.
    checkpoints: BTreeMap<PlacementId, Revision>,
    /// The rollouts of the pending prefetches that were sent to the runner.
    prefetches: BTreeMap<PlacementId, Revision>,
    /// Whether a secret could not be read. The keys of a new CA reach a manager a moment after the state names them.
    pub lacks_key: bool,
    /// Whether a spec could not be completed for the same reason. The list must then not be sent.
    pub lacks_spec: bool,
    under_way: Option<UnderWay>,
}

/// The state in which the list was last read.
struct Basis {
    revision: Revision,
    /// Whether the container had a displaced placement, which holds back others.
    is_crowded: bool,
}

/// A list of which not all is sent.
struct UnderWay {
    revision: Revision,
    /// Specs, inputs and checkpoints.
    ahead: VecDeque<FromManager>,
    /// The changes to send instead of the whole list, if any.
    changes: Option<ListChanges>,
    /// The part of the whole list that is still to be sent.
    rest: VecDeque<Assignment>,
}

impl Lists {
    /// Whether the first list was begun.
    pub(in crate::session) fn begun(&self) -> bool {
        self.basis.is_some()
    }

    /// Whether a list was begun and is not sent whole.
    pub(in crate::session) fn under_way(&self) -> bool {
        self.under_way.is_some()
    }

    /// Begins with the list as it is in a state, if it is another one than before. None may be under way.
    pub(in crate::session) fn begin(&mut self, state: &State, id: ContainerId, keyring: &Keyring) {
        let changed = self.changed_ids(state, id);
        let inputs_changed_at = state.tables().of(INPUT_TABLES);
        let checks_all_inputs = changed.is_none()
            || self.lacks_key
            || self
                .basis
                .as_ref()
                .is_none_or(|basis| basis.revision < inputs_changed_at);
        let ids = changed.unwrap_or_else(|| self.all_ids(state, id));
        let placements = ids.iter().filter_map(|one| state.placement(*one));
        let placements: Vec<&Placement> = placements
            .map(|one| &**one)
            .filter(|one| one.container == id)
            .collect();
        let basis = Basis {
            revision: state.revision(),
            is_crowded: placements.iter().any(|one| one.displaced.is_some()),
        };

        // From here on, only the entries with these ids are compared and replaced.
        let old: Vec<_> = ids.iter().filter_map(|one| self.told.remove(one)).collect();
        let new = assignments(state, &placements);
        self.told
            .extend(new.iter().map(|one| (one.placement, one.clone())));
        let (mut ahead, mut inputs) = self.acquire_specs(state, id, &new, keyring);
        self.release_specs(&old);
        if checks_all_inputs {
            inputs = self.input_uses.keys().cloned().collect();
        }
        self.lacks_key = false;
        ahead.extend(
            inputs
                .into_iter()
                .filter_map(|key| self.news(state, key, keyring)),
        );
        let stopping = placements.iter().filter(|one| !state.shall_run(one));
        ahead.extend(stopping.filter_map(|one| {
            let files = Box::new(state.carried_files(one)?);
            Some(FromManager::CarryOver {
                placement: one.id,
                files,
            })
        }));
        ahead.extend(self.new_checkpoints(state, &ids, &new));
        ahead.extend(self.new_prefetches(&ids, &placements));

        let is_first = self.basis.replace(basis).is_none();
        let changes = ListChanges::between(&old, &new);
        if !is_first && changes.count() == 0 && ahead.is_empty() {
            return;
        }
        let is_long = self.told.len() > SHORT_LIST;
        let (changes, rest) = if !is_first && is_long && changes.count() < self.told.len().min(LIST_PART) {
            (Some(changes), VecDeque::new())
        } else {
            (None, self.told.values().cloned().collect())
        };
        self.under_way = Some(UnderWay {
            revision: state.revision(),
            ahead,
            changes,
            rest,
        });
    }

    /// The placements whose entries may differ from the last list, or `None` if any of them may.
    fn changed_ids(&self, state: &State, id: ContainerId) -> Option<BTreeSet<PlacementId>> {
        let basis = self.basis.as_ref()?;
        let ids = state.placements_changed_after(id, basis.revision)?;
        let is_displaced =
            |one: &PlacementId| state.placement(*one).is_some_and(|one| one.displaced.is_some());
        let affects_all = basis.is_crowded || ids.iter().any(is_displaced);
        (!affects_all).then(|| ids.into_iter().collect())
    }

    /// The container's placements, and all those that were sent to the runner.
    fn all_ids(&self, state: &State, id: ContainerId) -> BTreeSet<PlacementId> {
        let known = self.told.keys().chain(self.prefetches.keys()).copied();
        known.chain(state.placements_in(id).map(|one| one.id)).collect()
    }

    /// Counts new entries of the list. Returns the frames with the specs that the runner lacks, and the inputs that no other
    /// spec names.
    fn acquire_specs(
        &mut self,
        state: &State,
        id: ContainerId,
        entries: &[Assignment],
        keyring: &Keyring,
    ) -> (VecDeque<FromManager>, BTreeSet<InputKey>) {
        let (mut frames, mut first_used) = (VecDeque::new(), BTreeSet::new());
        for one in entries {
            let (agent, generation) = (one.replica.agent, one.generation);
            if !self.spec_uses.acquire((agent, generation)) {
                continue;
            }
            let Some(spec) = state.agent(agent).and_then(|agent| agent.spec_of(generation)) else {
                continue;
            };
            let Some(mut spec) = secret_env::resolved(spec, state, keyring) else {
                self.lacks_spec = true;
                continue;
            };
            // During an upgrade, a runner of 0.4.0 would ignore `sync_by_default`.
            let is_new = state
                .container(id)
                .is_some_and(|one| one.capabilities.is_0_5_or_later());
            if !is_new && spec.sync.is_none() && spec.is_sync() {
                Arc::make_mut(&mut spec).sync = Some(true);
            }
            let inputs: Vec<InputKey> = spec.inputs().map(|(key, _)| key).collect();
            for key in &inputs {
                if self.input_uses.acquire(key.clone()) {
                    first_used.insert(key.clone());
                }
            }
            self.specs.insert((agent, generation), inputs);
            frames.push_back(FromManager::Spec {
                agent,
                generation,
                spec,
            });
        }
        (frames, first_used)
    }

    /// Forgets the specs and inputs that only these former entries named, as the runner does.
    fn release_specs(&mut self, entries: &[Assignment]) {
        for one in entries {
            let spec = (one.replica.agent, one.generation);
            if !self.spec_uses.release(&spec) {
                continue;
            }
            for key in self.specs.remove(&spec).unwrap_or_default() {
                if self.input_uses.release(&key) {
                    self.inputs.remove(&key);
                }
            }
        }
    }

    /// The frames with the latest checkpoints that have not been sent yet. `entries` are the listed ones among `ids`.
    fn new_checkpoints(
        &mut self,
        state: &State,
        ids: &BTreeSet<PlacementId>,
        entries: &[Assignment],
    ) -> Vec<FromManager> {
        let (before, mut frames) = (take_revisions(&mut self.checkpoints, ids), Vec::new());
        for &Assignment {
            placement, replica, ..
        } in entries
        {
            let Some(checkpoint) = state.starting_checkpoint(replica) else {
                continue;
            };
            self.checkpoints.insert(placement, checkpoint.version);
            if before.get(&placement) != Some(&checkpoint.version) {
                frames.push(FromManager::Checkpoint {
                    placement,
                    checkpoint,
                });
            }
        }
        frames
    }

    /// The frames with the pending prefetches that have not been sent yet. `placements` are the existing ones among `ids`.
    fn new_prefetches(&mut self, ids: &BTreeSet<PlacementId>, placements: &[&Placement]) -> Vec<FromManager> {
        let (before, mut frames) = (take_revisions(&mut self.prefetches, ids), Vec::new());
        for placement in placements {
            let Some(asked) = placement
                .prefetch
                .as_deref()
                .filter(|asked| asked.result.is_none())
            else {
                continue;
            };
            self.prefetches.insert(placement.id, asked.rollout);
            if before.get(&placement.id) != Some(&asked.rollout) {
                frames.push(FromManager::Prefetch {
                    placement: placement.id,
                    rollout: asked.rollout,
                    bundles: asked.bundles.clone(),
                });
            }
        }
        frames
    }

    /// The frame with an input, unless the runner has it as it is.
    fn news(&mut self, state: &State, key: InputKey, keyring: &Keyring) -> Option<FromManager> {
        if state.input_version(&key) == self.inputs.get(&key).copied() {
            return None;
        }
        let value = value_of(state, &key, keyring)
            .transpose()
            .unwrap_or_else(|error| {
                tracing::debug!(%error, "a runner is waiting for a secret");
                self.lacks_key = true;
                None
            });
        match &value {
            Some(value) => self.inputs.insert(key.clone(), value.version),
            None => Some(self.inputs.remove(&key)?),
        };
        Some(FromManager::Input { key, value })
    }

    /// The next frame of the list that is under way.
    pub(in crate::session) fn next(&mut self) -> Option<FromManager> {
        let under_way = self.under_way.as_mut()?;
        if let Some(frame) = under_way.ahead.pop_front() {
            return Some(frame);
        }
        if let Some(changes) = under_way.changes.take() {
            let revision = self.under_way.take()?.revision;
            return Some(FromManager::DesiredChanges { revision, changes });
        }
        let count = under_way.rest.len().min(LIST_PART);
        let placements = under_way.rest.drain(..count).collect();
        let (revision, last) = (under_way.revision, under_way.rest.is_empty());
        if last {
            self.under_way = None;
        }
        Some(FromManager::Desired {
            revision,
            placements,
            last,
        })
    }
}

/// Moves the entries with these ids out of a map.
fn take_revisions(
    from: &mut BTreeMap<PlacementId, Revision>,
    ids: &BTreeSet<PlacementId>,
) -> BTreeMap<PlacementId, Revision> {
    ids.iter().filter_map(|id| from.remove_entry(id)).collect()
}

fn value_of(state: &State, key: &InputKey, keyring: &Keyring) -> Option<Result<InputValue, SecurityError>> {
    let version = state.input_version(key)?;
    let bytes = match key {
        InputKey::Config(name) => Ok(state.config(name)?.value.clone()),
        InputKey::Secret(name) => keyring.unseal(name, &state.secret(name)?.sealed),
    };
    Some(bytes.map(|bytes| InputValue { version, bytes }))
}

#[cfg(test)]
#[path = "list_tests.rs"]
mod tests;
