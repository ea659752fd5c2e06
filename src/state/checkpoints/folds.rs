//! Folds the deltas of a save into segments of its own, which bounds its chain and releases shared blobs and inline deltas.
//!
//! A fold changes where a save's data is, never what it is. So it needs no fencing, and may race with saves and with other folds.
//! It ignores the quota, because it is what releases overwritten blocks.

use std::{sync::Arc, time::Duration};

use super::saves::{Chain, Delta};
use crate::{
    Decision, State,
    command::{Outcome, Rejection, Stored},
    model::{
        Blob, ReplicaId, Revision, Timestamp,
        save::{SaveSegment, Segment},
    },
};

/// A delta normally stays this long, so that a client can still download a save that it has just listed.
const SETTLED: Duration = Duration::from_secs(30);

/// The latest save is folded when its oldest delta has this age. A busy replica's is folded earlier, with its history.
const OVERDUE: Duration = Duration::from_secs(100);

/// Takes the place of both times when space is short.
const URGENT: Duration = Duration::from_secs(2);

/// A chain is folded urgently if it has this many deltas, or if they exceed the size of its files by this much.
const LONG_CHAIN: usize = 512;
const LARGE_CHAIN_BYTES: u64 = 64 << 20;

/// A save that is ready to be folded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueFold {
    /// The time of its oldest delta.
    pub since: Timestamp,
    pub replica: ReplicaId,
    /// The save's version.
    pub through: Revision,
}

impl State {
    /// The next fold of each replica that needs one.
    pub fn due_folds(&self, now: Timestamp, quota: u64) -> Vec<DueFold> {
        let is_short = self.blob_bytes() > quota / 5 * 4;
        self.saves
            .keys()
            .filter_map(|replica| {
                let is_short = is_short
                    || self.is_short_of_blobs(*replica, quota)
                    || self.is_short_of_inline_room(*replica);
                self.due_fold(*replica, now.max(self.now), is_short)
            })
            .collect()
    }

    fn due_fold(&self, replica: ReplicaId, now: Timestamp, is_short: bool) -> Option<DueFold> {
        let latest = self.checkpoint(replica)?;
        let is_large = |chain: &Arc<Chain>| {
            let bytes: u64 = chain.deltas.iter().map(|delta| delta.segment.weight()).sum();
            chain.deltas.len() >= LONG_CHAIN || bytes > latest.blob.bytes + LARGE_CHAIN_BYTES
        };
        let chains = &self.saves.get(&replica)?.chains;
        let (settled, overdue) = match is_short || chains.values().any(is_large) {
            true => (URGENT, URGENT),
            false => (SETTLED, OVERDUE),
        };
        let is_intact = |chain: &Chain| {
            !chain
                .segments(Revision::MAX)
                .any(|one| self.is_blob_lost(one.blob.id))
        };
        // The oldest save goes first, so that the later ones share its segments.
        let (version, chain) = chains
            .iter()
            .find(|(_, chain)| !chain.deltas.is_empty() && is_intact(chain))?;
        let (since, is_settled) = (chain.deltas.first()?.at, |delta: &&Delta| {
            now.since(delta.at) >= settled
        });
        let whole = chain
            .deltas
            .last()
            .filter(|last| *version != latest.version && is_settled(last));
        // The saves of a replica that keeps restarting leave the history before they have settled.
        let last = whole.or_else(|| {
            chain
                .deltas
                .iter()
                .rfind(is_settled)
                .filter(|_| now.since(since) >= overdue)
        });
        Some(DueFold {
            since,
            replica,
            through: last?.version,
        })
    }

    /// The segments that a fold replaces, unless it is no longer needed.
    pub fn segments_to_fold(&self, replica: ReplicaId, through: Revision) -> Option<Vec<SaveSegment>> {
        let chain = self
            .saves
            .get(&replica)?
            .chains
            .values()
            .find(|chain| builds_on(chain, through))?;
        Some(self.with_inline_bytes(replica, chain.segments(through)))
    }

    pub(super) fn stage_fold(&mut self, replica: ReplicaId, segments: &[Stored], is_first: bool) -> Decision {
        self.check_uncollected(segments)?;
        let saves = self
            .saves
            .get(&replica)
            .filter(|saves| saves.chains.values().any(|chain| !chain.deltas.is_empty()));
        let earlier = saves
            .ok_or_else(outdated)?
            .folding
            .iter()
            .copied()
            .filter(|_| !is_first);
        let staged = earlier.chain(segments.iter().map(|stored| stored.blob)).collect();
        self.change_blobs_of(replica, |state| state.saves_mut(replica).folding = staged);
        Ok(Outcome::Done)
    }

    pub(super) fn fold(
        &mut self,
        replica: ReplicaId,
        through: Revision,
        segments: &[Blob],
        stored: &[Stored],
    ) -> Decision {
        self.check_uncollected(stored)?;
        let mut held = self.segments_of(replica);
        held.extend(stored.iter().map(|stored| Segment::whole(stored.blob)));
        // Another leader's fold may have released a segment that this one keeps.
        let are_held = segments.iter().all(|blob| held.contains(&Segment::whole(*blob)));
        if !are_held || self.segments_to_fold(replica, through).is_none() {
            return Err(outdated());
        }
        let folded = Arc::<[Blob]>::from(segments);
        self.change_blobs_of(replica, |state| {
            let saves = state.saves_mut(replica);
            saves.folding = Arc::default();
            for chain in saves
                .chains
                .values_mut()
                .filter(|chain| builds_on(chain, through))
            {
                let chain = Arc::make_mut(chain);
                chain.folded = folded.clone();
                chain
                    .deltas
                    .retain(|delta| delta.version > through && !planted!(SegmentCollectedEarly));
            }
        });
        // A fold follows each addition to a history, and shows its real size.
        if let Some(&Stored { quota, .. }) = stored.first()
            && self.is_history_in_the_way(replica, quota)
        {
            self.trim_history(quota);
        }
        Ok(Outcome::Done)
    }
}

fn builds_on(chain: &Chain, version: Revision) -> bool {
    chain.deltas.iter().any(|delta| delta.version == version)
}

fn outdated() -> Rejection {
    Rejection::Busy("the saves have changed since the fold began".into())
}
