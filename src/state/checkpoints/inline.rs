//! Small deltas that travel in their log entry, and stay in the state until they are [folded](super::folds).
//!
//! Such a save needs no blob, so it takes one write to each manager's log. A chain names the delta by [`Segment::inline`], and
//! the bytes are in a table of their own. They count towards the quotas like any other segment, and also towards the bounds on
//! memory here. Beyond those, the manager stores the delta in a blob instead.

use std::collections::BTreeSet;

use bytes::Bytes;
use imbl::OrdMap;

use crate::{
    Decision, State,
    command::{NewSave, Outcome, SaveOutcome},
    model::{
        ReplicaId, Revision,
        save::{MAX_INLINE_BYTES, MAX_INLINE_SEGMENT_BYTES, SaveSegment, Segment},
    },
};

/// The memory for the inline deltas of one replica, and of all.
const MAX_REPLICA_BYTES: u64 = 16 << 20;
const MAX_TOTAL_BYTES: u64 = 128 << 20;

/// The memory that an inline delta takes besides its bytes.
const ROW_BYTES: u64 = 128;

/// The compressed segments, by their replica and the version of the save that added them.
pub(crate) type InlineDeltas = OrdMap<(ReplicaId, Revision), Bytes>;

/// The memory that the inline deltas take.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct InlineUsage {
    pub total: u64,
    replicas: OrdMap<ReplicaId, u64>,
}

fn weight(compressed: &Bytes) -> u64 {
    compressed.len() as u64 + ROW_BYTES
}

impl InlineUsage {
    pub(crate) fn of(deltas: &InlineDeltas) -> Self {
        let mut usage = Self::default();
        for ((replica, _), compressed) in deltas {
            usage.add(*replica, compressed);
        }
        usage
    }

    fn of_replica(&self, replica: ReplicaId) -> u64 {
        self.replicas.get(&replica).copied().unwrap_or(0)
    }

    fn add(&mut self, replica: ReplicaId, compressed: &Bytes) {
        self.total += weight(compressed);
        *self.replicas.entry(replica).or_default() += weight(compressed);
    }

    fn remove(&mut self, replica: ReplicaId, compressed: &Bytes) {
        self.total -= weight(compressed);
        match self.of_replica(replica) - weight(compressed) {
            0 => self.replicas.remove(&replica),
            left => self.replicas.insert(replica, left),
        };
    }
}

impl State {
    /// Whether the state can hold one more inline delta of a replica.
    pub fn has_inline_room(&self, replica: ReplicaId, compressed: &Bytes) -> bool {
        let usage = &self.index.inline;
        compressed.len() <= MAX_INLINE_BYTES as usize
            && usage.of_replica(replica) + weight(compressed) <= MAX_REPLICA_BYTES
            && usage.total + weight(compressed) <= MAX_TOTAL_BYTES
    }

    /// The memory that the inline deltas of all replicas take.
    pub fn inline_delta_bytes(&self) -> u64 {
        self.index.inline.total
    }

    /// Whether a replica's inline deltas should be folded early, so that its next ones still fit.
    pub(super) fn is_short_of_inline_room(&self, replica: ReplicaId) -> bool {
        let own = self.index.inline.of_replica(replica);
        own > MAX_REPLICA_BYTES / 4 || own > 0 && self.index.inline.total > MAX_TOTAL_BYTES / 2
    }

    pub(super) fn put_inline(
        &mut self,
        save: &NewSave,
        bytes: u32,
        compressed: &Bytes,
        quota: u64,
    ) -> Decision {
        let segment = Segment::inline(self.revision, bytes);
        let is_accepted = (1..=MAX_INLINE_SEGMENT_BYTES).contains(&bytes)
            && self.has_inline_room(save.replica, compressed)
            && self.check_save(save, segment.weight(), quota).is_ok();
        if is_accepted {
            self.index.inline.add(save.replica, compressed);
            self.inline_deltas
                .insert((save.replica, self.revision), compressed.clone());
            self.add_save(&NewSave {
                segments: vec![segment],
                ..save.clone()
            });
            self.evict_bundles_over(quota);
        }
        let outcome = self.save_outcome(save, segment.weight(), quota);
        Ok(Outcome::Saves(vec![outcome.unwrap_or(SaveOutcome::Skipped)]))
    }

    /// Drops the bytes of a segment that no chain of the replica names any more, if they are in the state.
    pub(super) fn release_inline(&mut self, replica: ReplicaId, segment: Segment) {
        if let Some(version) = segment.inline_version()
            && let Some(compressed) = self.inline_deltas.remove(&(replica, version))
        {
            self.index.inline.remove(replica, &compressed);
        }
    }

    /// Adds the bytes to those of a replica's segments that are in the state.
    pub(super) fn with_inline_bytes(
        &self,
        replica: ReplicaId,
        segments: impl Iterator<Item = Segment>,
    ) -> Vec<SaveSegment> {
        let bytes_of = |version| self.inline_deltas.get(&(replica, version)).cloned();
        let readable = |place: Segment| SaveSegment {
            place,
            inline: place.inline_version().and_then(bytes_of),
        };
        segments.map(readable).collect()
    }

    /// Whether the table has exactly the deltas that chains name.
    pub(crate) fn inline_deltas_are_sound(&self) -> bool {
        let mut named = BTreeSet::new();
        for &replica in self.saves.keys() {
            let versions = self
                .segments_of(replica)
                .into_iter()
                .filter_map(Segment::inline_version);
            named.extend(versions.map(|version| (replica, version)));
        }
        named.iter().eq(self.inline_deltas.keys())
    }
}
