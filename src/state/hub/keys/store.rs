//! The states and timers of one agent.

use std::{
    ops::{Add, Bound, Sub},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

use crate::{
    model::{
        Blob, Revision, Timestamp,
        hub::{Extent, OwnerSnapshot, StateOwner, StateValue, Timer, VersionedState},
    },
    store::table,
};

/// A state up to this size always stays in memory.
const SMALL_STATE_BYTES: u64 = 256;

/// The memory that a record and a timer are assumed to use, besides their texts. Every release must count the same.
const RECORD_BYTES: u64 = 160;
const TIMER_BYTES: u64 = 288;

/// The resources that states and timers use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyUsage {
    /// The number of keys.
    pub keys: u64,
    /// The number of timers.
    pub timers: u64,
    /// The part of `memory` that the timers use.
    pub timer_bytes: u64,
    /// The size of all states, wherever they are stored.
    pub bytes: u64,
    /// The size of the states that are in memory and large enough to be packed.
    pub unpacked: u64,
    /// An estimate of the memory that a manager needs, in bytes.
    pub memory: u64,
}

impl KeyUsage {
    fn zip(self, other: Self, op: fn(u64, u64) -> u64) -> Self {
        Self {
            keys: op(self.keys, other.keys),
            timers: op(self.timers, other.timers),
            timer_bytes: op(self.timer_bytes, other.timer_bytes),
            bytes: op(self.bytes, other.bytes),
            unpacked: op(self.unpacked, other.unpacked),
            memory: op(self.memory, other.memory),
        }
    }

    pub(super) fn of_state(owner: &StateOwner, state: &StateValue) -> Self {
        let inline = match state {
            StateValue::Inline(json) => json.len() as u64,
            StateValue::Null | StateValue::Packed(..) => 0,
        };
        Self {
            keys: owner.key().is_some().into(),
            timers: 0,
            timer_bytes: 0,
            bytes: state.bytes(),
            unpacked: if inline > SMALL_STATE_BYTES { inline } else { 0 },
            memory: RECORD_BYTES + key_bytes(owner) + inline,
        }
    }

    pub(super) fn of_timer(owner: &StateOwner, name: &str, timer: &Timer) -> Self {
        let texts = name.len() + timer.payload.as_deref().map_or(0, str::len);
        let rule = timer.repeat.as_ref().map_or(0, |_| TIMER_BYTES / 2);
        let memory = TIMER_BYTES + key_bytes(owner) + texts as u64 + rule;
        Self {
            timers: 1,
            timer_bytes: memory,
            memory,
            ..Self::default()
        }
    }
}

fn key_bytes(owner: &StateOwner) -> u64 {
    owner.key().map_or(0, |key| key.as_str().len() as u64)
}

impl Add for KeyUsage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, u64::add)
    }
}

impl Sub for KeyUsage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.zip(other, u64::sub)
    }
}

/// A [`StateValue`] in less memory. With only two variants it is no larger than a string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredSlot", into = "StoredSlot")]
enum Slot {
    Inline(Arc<str>),
    /// The number of a pack, and the position in it. `None` if there is no state.
    Packed(Option<Arc<(u32, Extent)>>),
}

impl Slot {
    fn pack(&self) -> Option<u32> {
        match self {
            Self::Packed(place) => place.as_ref().map(|place| place.0),
            Self::Inline(_) => None,
        }
    }
}

/// The form of a [`Slot`] in snapshots.
#[derive(Serialize, Deserialize)]
enum StoredSlot {
    Null,
    Inline(Arc<str>),
    Packed(u32, Extent),
}

impl From<StoredSlot> for Slot {
    fn from(stored: StoredSlot) -> Self {
        match stored {
            StoredSlot::Null => Self::Packed(None),
            StoredSlot::Inline(json) => Self::Inline(json),
            StoredSlot::Packed(pack, extent) => Self::Packed(Some(Arc::new((pack, extent)))),
        }
    }
}

impl From<Slot> for StoredSlot {
    fn from(slot: Slot) -> Self {
        match slot {
            Slot::Packed(None) => Self::Null,
            Slot::Inline(json) => Self::Inline(json),
            Slot::Packed(Some(place)) => Self::Packed(place.0, place.1),
        }
    }
}

/// One key, or the state of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The state's version; 0 before the first commit.
    pub version: u64,
    /// The time of the last commit, or else of the first message.
    pub updated: Timestamp,
    slot: Slot,
}

/// A pack, and how much of it is still needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PackUsage {
    /// The pack.
    pub blob: Blob,
    /// The bytes that belong to current states.
    pub live: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Index {
    usage: KeyUsage,
    wakes: OrdSet<(Timestamp, StateOwner, SmolStr)>,
    /// The states that can be packed, by version, so that the least recently written comes first.
    unpacked: OrdSet<(u64, StateOwner)>,
    /// The live bytes of each pack.
    live: OrdMap<u32, u64>,
    /// The packs that the current change has added, and those that it may have emptied.
    added: Vec<Blob>,
    shrunk: Vec<u32>,
}

/// The states and timers of one agent's keys and replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct KeyStore {
    /// The revision of the last change. It is the first field, so that comparing two versions is cheap.
    pub version: Revision,
    /// No timer fires before this time, because a mailbox was full.
    pub(super) resting_until: Timestamp,
    #[serde(deserialize_with = "table::read")]
    packs: OrdMap<u32, Blob>,
    #[serde(deserialize_with = "table::read")]
    records: OrdMap<StateOwner, Record>,
    #[serde(deserialize_with = "table::read")]
    timers: OrdMap<(StateOwner, SmolStr), Timer>,
    #[serde(skip)]
    index: Index,
}

impl Serialize for KeyStore {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for KeyStore {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut store = Self::deserialize(from)?;
        store.index = store.compute_index();
        Ok(store)
    }
}

impl Index {
    fn note(&mut self, owner: &StateOwner, record: &Record, value: &StateValue) {
        let usage = KeyUsage::of_state(owner, value);
        self.usage = self.usage + usage;
        if usage.unpacked > 0 {
            self.unpacked.insert((record.version, owner.clone()));
        }
        if let Some(pack) = record.slot.pack() {
            *self.live.entry(pack).or_default() += usage.bytes;
        }
    }

    fn forget(&mut self, owner: &StateOwner, record: &Record, value: &StateValue) {
        let usage = KeyUsage::of_state(owner, value);
        self.usage = self.usage - usage;
        if usage.unpacked > 0 {
            self.unpacked.remove(&(record.version, owner.clone()));
        }
        if let Some(pack) = record.slot.pack() {
            *self.live.entry(pack).or_default() -= usage.bytes;
            self.shrunk.push(pack);
        }
    }

    fn note_timer(&mut self, (owner, name): &(StateOwner, SmolStr), timer: &Timer) {
        self.usage = self.usage + KeyUsage::of_timer(owner, name, timer);
        self.wakes.insert((timer.wake, owner.clone(), name.clone()));
    }
}

impl KeyStore {
    fn compute_index(&self) -> Index {
        let mut index = Index::default();
        for (owner, record) in &self.records {
            index.note(owner, record, &self.value(record));
        }
        self.timers
            .iter()
            .for_each(|(id, timer)| index.note_timer(id, timer));
        index
    }

    pub(super) fn is_sound(&self) -> bool {
        self.index == self.compute_index()
            && self.packs.keys().eq(self.index.live.keys())
            && self
                .timers
                .keys()
                .all(|(owner, _)| self.records.contains_key(owner))
    }

    /// The resources that the agent's states and timers use.
    pub fn usage(&self) -> KeyUsage {
        self.index.usage
    }

    /// The record of a key or a replica, if it exists.
    pub fn record(&self, owner: &StateOwner) -> Option<&Record> {
        self.records.get(owner)
    }

    /// The records from `from` on: replicas by ordinal, then keys in the order of their bytes.
    pub fn records(&self, from: Bound<StateOwner>) -> impl Iterator<Item = (&StateOwner, &Record)> {
        self.records.range((from, Bound::Unbounded))
    }

    /// The state of one of this store's records.
    pub fn value(&self, record: &Record) -> StateValue {
        match &record.slot {
            Slot::Packed(None) => StateValue::Null,
            Slot::Inline(json) => StateValue::Inline(json.clone()),
            // A pack is removed only after its last state.
            Slot::Packed(Some(place)) => {
                let (pack, extent) = &**place;
                let blob = self.packs.get(pack);
                blob.map_or(StateValue::Null, |blob| StateValue::Packed(*blob, *extent))
            }
        }
    }

    /// The state of a key or a replica; version 0 and no value if it does not exist.
    pub fn state(&self, owner: &StateOwner) -> VersionedState {
        let state = self.record(owner).map(|record| VersionedState {
            version: record.version,
            value: self.value(record),
        });
        state.unwrap_or_default()
    }

    /// The state and the timers of a key or a replica.
    pub fn snapshot(&self, owner: &StateOwner) -> OwnerSnapshot {
        let timers = self
            .timers(owner)
            .map(|(name, timer)| (name.clone(), timer.clone()));
        OwnerSnapshot {
            state: self.state(owner),
            timers: timers.collect(),
        }
    }

    /// The timers of a key or a replica, by name.
    pub fn timers<'a>(&'a self, owner: &'a StateOwner) -> impl Iterator<Item = (&'a SmolStr, &'a Timer)> {
        let from = self.timers.range((owner.clone(), SmolStr::default())..);
        from.map_while(move |((of, name), timer)| (of == owner).then_some((name, timer)))
    }

    pub(super) fn timer(&self, owner: &StateOwner, name: &SmolStr) -> Option<&Timer> {
        self.timers.get(&(owner.clone(), name.clone()))
    }

    /// All timers, in the order in which the leader has to act on them.
    pub(super) fn timers_by_wake(&self) -> impl Iterator<Item = (&StateOwner, &SmolStr, &Timer)> {
        let wakes = self.index.wakes.iter();
        wakes.filter_map(|(_, owner, name)| Some((owner, name, self.timer(owner, name)?)))
    }

    /// The time at which the leader next has to act on a timer.
    pub fn wake(&self) -> Option<Timestamp> {
        let first = self.index.wakes.get_min();
        first.map(|(wake, ..)| self.resting_until.max(*wake))
    }

    /// The owners of the states that can be packed, least recently written first.
    pub fn unpacked(&self) -> impl Iterator<Item = &StateOwner> {
        self.index.unpacked.iter().map(|(_, owner)| owner)
    }

    /// The packs that hold at least one current state.
    pub fn packs(&self) -> impl Iterator<Item = PackUsage> {
        self.packs.iter().map(|(number, blob)| PackUsage {
            blob: *blob,
            live: self.index.live.get(number).copied().unwrap_or_default(),
        })
    }

    /// Creates or replaces a record.
    pub(super) fn put(
        &mut self,
        owner: &StateOwner,
        (version, updated): (u64, Timestamp),
        value: &StateValue,
    ) {
        let slot = match value {
            StateValue::Null => Slot::Packed(None),
            StateValue::Inline(json) => Slot::Inline(json.clone()),
            StateValue::Packed(blob, extent) => {
                Slot::Packed(Some(Arc::new((self.pack_number(*blob), *extent))))
            }
        };
        let record = Record {
            version,
            updated,
            slot,
        };
        if let Some(old) = self.records.insert(owner.clone(), record.clone()) {
            let value = self.value(&old);
            self.index.forget(owner, &old, &value);
        }
        self.index.note(owner, &record, value);
    }

    /// Gives a record a new version, and keeps its state.
    pub(super) fn renew(&mut self, owner: &StateOwner, (version, updated): (u64, Timestamp)) {
        let Some(old) = self.record(owner).cloned() else {
            return self.put(owner, (version, updated), &StateValue::Null);
        };
        let (value, slot) = (self.value(&old), old.slot.clone());
        let record = Record {
            version,
            updated,
            slot,
        };
        self.index.forget(owner, &old, &value);
        self.index.note(owner, &record, &value);
        self.records.insert(owner.clone(), record);
    }

    /// Numbers a pack. The states of one pack arrive together, so only the last pack can be the same blob.
    fn pack_number(&mut self, blob: Blob) -> u32 {
        let number = match self.packs.get_max() {
            Some((last, known)) if *known == blob => return *last,
            Some((last, _)) => last.checked_add(1),
            None => Some(0),
        };
        let unused = || (0..).find(|number| !self.packs.contains_key(number));
        let number = number.or_else(unused).unwrap_or_default();
        self.packs.insert(number, blob);
        self.index.added.push(blob);
        number
    }

    /// Removes a record. Its timers must have been removed.
    pub(super) fn remove(&mut self, owner: &StateOwner) {
        if let Some(old) = self.records.remove(owner) {
            let value = self.value(&old);
            self.index.forget(owner, &old, &value);
        }
    }

    /// Sets, replaces or removes a timer.
    pub(super) fn set_timer(&mut self, owner: &StateOwner, name: &SmolStr, timer: Option<Timer>) {
        let id = (owner.clone(), name.clone());
        if let Some(old) = self.timers.remove(&id) {
            self.index.usage = self.index.usage - KeyUsage::of_timer(owner, name, &old);
            self.index.wakes.remove(&(old.wake, owner.clone(), name.clone()));
        }
        if let Some(timer) = timer {
            self.index.note_timer(&id, &timer);
            self.timers.insert(id, timer);
        }
    }

    /// Ends a change: removes the packs that it has emptied, and returns the added and the removed ones.
    pub(super) fn take_pack_changes(&mut self) -> (Vec<Blob>, Vec<Blob>) {
        let mut emptied = Vec::new();
        for pack in std::mem::take(&mut self.index.shrunk) {
            if self.index.live.get(&pack) == Some(&0) {
                self.index.live.remove(&pack);
                emptied.extend(self.packs.remove(&pack));
            }
        }
        (std::mem::take(&mut self.index.added), emptied)
    }
}
