//! The list of a container's placements on its way to the runner: specs, inputs and checkpoints first, each once, then the list in
//! parts, or only its changes. Each list is finished before the next begins, so that frequent changes cannot starve the runner.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    consensus::MAX_PROPOSAL_BYTES,
    model::{
        AgentId, ContainerId, Generation, InputKey, InputValue, Placement, PlacementId, Revision,
        session::{Assignment, CHANGES_VERSION, FromManager, LIST_PART, ListChanges, MAX_FRAME_BYTES},
    },
    security::{Keyring, SecurityError},
    state::State,
};

use super::desired::assignments;

// What the log has taken can be told: a spec in a frame is hardly larger than in the command that deployed it.
const _: () = assert!(MAX_PROPOSAL_BYTES + (1 << 10) < MAX_FRAME_BYTES);

/// A list of up to this many placements takes a few hundred bytes, and is always sent whole.
const SHORT_LIST: usize = 16;

/// What a session has told, and is telling, of its container's placements.
#[derive(Default)]
pub(in crate::session) struct Lists {
    /// Whether the runner understands [`FromManager::DesiredChanges`].
    takes_changes: bool,
    /// The list that was begun last.
    told: Option<Vec<Assignment>>,
    /// The specs that the runner has once that list is whole, each with the inputs that it names.
    specs: BTreeMap<(AgentId, Generation), Vec<InputKey>>,
    /// The same of configs and secrets, with their versions.
    inputs: BTreeMap<InputKey, Revision>,
    /// The versions of the checkpoints that the runner was told of.
    checkpoints: BTreeMap<PlacementId, Revision>,
    /// The pending prefetches that the runner was told of, by placement and rollout.
    prefetches: BTreeSet<(PlacementId, Revision)>,
    /// Whether a secret could not be read. The keys of a new CA reach a manager a moment after the state names them.
    pub lacks_key: bool,
    under_way: Option<UnderWay>,
}

/// A list of which not all is sent.
struct UnderWay {
    revision: Revision,
    /// Specs, inputs and checkpoints.
    ahead: VecDeque<FromManager>,
    /// The changes to send instead of the whole list, if any.
    changes: Option<ListChanges>,
    /// How much of the list is sent.
    sent: usize,
}

impl Lists {
    /// For a session of this protocol version.
    pub(in crate::session) fn new(version: u16) -> Self {
        Self {
            takes_changes: version >= CHANGES_VERSION,
            ..Self::default()
        }
    }

    /// Whether the first list was begun.
    pub(in crate::session) fn begun(&self) -> bool {
        self.told.is_some()
    }

    /// Whether a list was begun and is not sent whole.
    pub(in crate::session) fn under_way(&self) -> bool {
        self.under_way.is_some()
    }

    /// Begins with the list as it is in a state, if it is another one than before. None may be under way.
    pub(in crate::session) fn begin(&mut self, state: &State, id: ContainerId, keyring: &Keyring) {
        let placements: Vec<_> = state.placements_in(id).map(|one| &**one).collect();
        let list = assignments(state, &placements);
        let mut ahead = self.new_specs(state, &list);
        let inputs: BTreeSet<_> = self.specs.values().flatten().cloned().collect();
        self.inputs.retain(|key, _| inputs.contains(key));
        self.lacks_key = false;
        ahead.extend(
            inputs
                .into_iter()
                .filter_map(|key| self.news(state, key, keyring)),
        );
        ahead.extend(self.new_checkpoints(state, &list));
        ahead.extend(self.new_prefetches(state, id, &placements));
        if self.told.as_ref() == Some(&list) && ahead.is_empty() {
            return;
        }
        let is_long = self.takes_changes && list.len() > SHORT_LIST;
        let told = self.told.as_ref().filter(|_| is_long);
        let changes = told
            .map(|told| ListChanges::between(told, &list))
            .filter(|changes| changes.count() < list.len().min(LIST_PART));
        self.told = Some(list);
        self.under_way = Some(UnderWay {
            revision: state.revision(),
            ahead,
            changes,
            sent: 0,
        });
    }

    /// The frames with those specs of a list that the runner does not have. Specs that the list does not name are forgotten.
    fn new_specs(&mut self, state: &State, list: &[Assignment]) -> VecDeque<FromManager> {
        let (mut before, mut frames) = (std::mem::take(&mut self.specs), VecDeque::new());
        for one in list {
            let key @ (agent, generation) = (one.replica.agent, one.generation);
            let send = || {
                let spec = state.agent(agent)?.spec_of(generation)?.clone().for_runner();
                let inputs = spec.inputs().map(|(key, _)| key).collect();
                frames.push_back(FromManager::Spec {
                    agent,
                    generation,
                    spec,
                });
                Some(inputs)
            };
            self.specs
                .entry(key)
                .or_insert_with(|| before.remove(&key).or_else(send).unwrap_or_default());
        }
        frames
    }

    /// The frames with those latest checkpoints that the runner was not told of.
    fn new_checkpoints(&mut self, state: &State, list: &[Assignment]) -> Vec<FromManager> {
        let (before, mut frames) = (std::mem::take(&mut self.checkpoints), Vec::new());
        for &Assignment {
            placement, replica, ..
        } in list
        {
            let Some(checkpoint) = state.checkpoint(replica) else {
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

    /// The frames with those pending prefetches that the runner was not told of.
    fn new_prefetches(
        &mut self,
        state: &State,
        id: ContainerId,
        placements: &[&Placement],
    ) -> Vec<FromManager> {
        let (before, mut frames) = (std::mem::take(&mut self.prefetches), Vec::new());
        // The runner may have been downgraded since it was asked.
        let understands = state
            .container(id)
            .is_some_and(|one| !one.capabilities.has_old_runner());
        for placement in placements.iter().filter(|_| understands) {
            let Some(asked) = placement
                .prefetch
                .as_deref()
                .filter(|asked| asked.result.is_none())
            else {
                continue;
            };
            self.prefetches.insert((placement.id, asked.rollout));
            if !before.contains(&(placement.id, asked.rollout)) {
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
        let (Some(under_way), Some(list)) = (&mut self.under_way, &self.told) else {
            return None;
        };
        if let Some(frame) = under_way.ahead.pop_front() {
            return Some(frame);
        }
        if let Some(changes) = under_way.changes.take() {
            let revision = self.under_way.take()?.revision;
            return Some(FromManager::DesiredChanges { revision, changes });
        }
        let rest = list.get(under_way.sent..).unwrap_or_default();
        let part = rest.get(..LIST_PART).unwrap_or(rest);
        under_way.sent += part.len();
        let frame = FromManager::Desired {
            revision: under_way.revision,
            placements: part.to_vec(),
            last: part.len() == rest.len(),
        };
        if part.len() == rest.len() {
            self.under_way = None;
        }
        Some(frame)
    }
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
mod tests {
    use super::*;
    use crate::{model::Desired, security::Ca, state::fixture::StateFixture};

    const ID: ContainerId = ContainerId(1);

    /// The frames of the next list.
    fn frames(lists: &mut Lists, bench: &StateFixture) -> Vec<FromManager> {
        let keyring = Keyring::of(&Ca::generate("test").unwrap()).unwrap();
        lists.begin(&bench.state, ID, &keyring);
        std::iter::from_fn(|| lists.next()).collect()
    }

    /// How many specs and parts there are, and how many placements.
    fn counted(frames: &[FromManager]) -> (usize, usize, usize) {
        let specs = |frame: &&FromManager| matches!(frame, FromManager::Spec { .. });
        let specs = frames.iter().take_while(specs).count();
        let mut placements = 0;
        for (at, frame) in frames.iter().enumerate().skip(specs) {
            let FromManager::Desired {
                placements: part,
                last,
                ..
            } = frame
            else {
                panic!("{frame:?}");
            };
            assert_eq!(*last, at + 1 == frames.len());
            placements += part.len();
        }
        (specs, frames.len() - specs, placements)
    }

    #[test]
    fn a_spec_is_sent_once_while_lists_name_it() {
        let mut bench = StateFixture::with_containers(1);
        let mut lists = Lists::default();
        assert_eq!(
            counted(&frames(&mut lists, &bench)),
            (0, 1, 0),
            "the first one comes even if it is empty"
        );
        for n in 1..=2 {
            bench.waiting(n, "", 0);
            assert!(bench.place(n, 1));
        }
        assert_eq!(counted(&frames(&mut lists, &bench)), (2, 1, 2));
        assert_eq!(frames(&mut lists, &bench), []);
        bench.desire(1, Desired::Stopped).unwrap();
        assert_eq!(counted(&frames(&mut lists, &bench)), (0, 1, 2), "it has them");
        bench.report(1, 1, crate::model::AgentState::Stopped).unwrap();
        assert_eq!(counted(&frames(&mut lists, &bench)), (0, 1, 1));
        bench.desire(1, Desired::Running).unwrap();
        assert!(bench.place(1, 1));
        assert_eq!(
            counted(&frames(&mut lists, &bench)),
            (1, 1, 2),
            "the list before did not name it"
        );
    }

    #[test]
    fn only_the_changes_of_a_long_list_are_sent_unless_the_runner_is_old() {
        let mut bench = StateFixture::with_containers(1);
        for n in 1..=20 {
            bench.waiting(n, "", 0);
            assert!(bench.place(n, 1));
        }
        let (mut new, mut old) = (Lists::new(CHANGES_VERSION), Lists::new(CHANGES_VERSION - 1));
        for lists in [&mut new, &mut old] {
            assert_eq!(counted(&frames(lists, &bench)), (20, 1, 20));
        }
        for n in [3, 5] {
            bench.desire(n, Desired::Stopped).unwrap();
        }
        bench.report(1, 5, crate::model::AgentState::Stopped).unwrap();
        assert_eq!(counted(&frames(&mut old, &bench)), (0, 1, 19));
        let sent = frames(&mut new, &bench);
        let [FromManager::DesiredChanges { changes, .. }] = &sent[..] else {
            panic!("{sent:?}");
        };
        let changed: Vec<_> = changes
            .changed
            .iter()
            .map(|one| (one.placement, one.run))
            .collect();
        assert_eq!(changed, [(PlacementId(3), false)]);
        assert_eq!(changes.removed, [PlacementId(5)]);
    }

    /// Above 4 MiB the last placed agents once did not start, and nothing but a line in a log said so.
    #[test]
    fn five_thousand_large_specs_are_told_in_frames_that_fit() {
        const COUNT: usize = 5_000;
        let mut bench = StateFixture::with_containers(1);
        bench.unchecked = true;
        for n in 1..=COUNT as u64 {
            bench
                .deploy(n, |spec| spec.args = vec!["x".repeat(8 << 10)])
                .unwrap();
            assert!(bench.place(n, 1));
        }
        bench.state.check().unwrap();
        let frames = frames(&mut Lists::default(), &bench);
        assert_eq!(counted(&frames), (COUNT, COUNT / LIST_PART, COUNT));
        for frame in frames {
            let mut bytes = bytes::BytesMut::new();
            crate::wire::encode(&frame, &mut bytes, MAX_FRAME_BYTES / 16).unwrap();
        }
    }
}
