//! Incremental saves of state directories.
//!
//! A save is a checkpoint whose data is a [`Chain`] of segments. A runner extends the latest chain with a delta, and the leader
//! [folds](super::folds) old deltas. The state names every segment of every retained save, and knows nothing of the files in them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::history::{Need, is_same_minute};
use crate::{
    Decision, Index, State,
    command::{NewSave, Outcome, Rejection, SaveCommand, SaveOutcome, Stored},
    model::{
        AgentId, Blob, Checkpoint, MAX_STATE_DIR_BYTES, ReplicaId, Revision, Timestamp,
        save::{SaveSegment, Segment},
    },
};

/// A running process adds at most one save to the history in this time. Its other saves replace the latest one.
const HISTORY_STEP: Duration = Duration::from_secs(60);

/// A chain with this many unfolded segments takes no more, which bounds the state and a restore even if folding fails.
const MAX_DELTAS: usize = 8192;

/// The incremental saves of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Saves {
    /// By the version of their checkpoints.
    pub(super) chains: BTreeMap<Revision, Arc<Chain>>,
    /// The new segments of an unfinished fold.
    pub(super) folding: Arc<[Blob]>,
}

/// The segments of one save, in the order in which they are replayed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chain {
    pub folded: Arc<[Blob]>,
    pub deltas: Vec<Delta>,
    /// Whether its process had exited.
    pub is_last: bool,
    /// The time of its cut. The checkpoint's own time never decreases, so it is too late after a clock was ahead.
    pub taken_at: Timestamp,
    /// The time of the save that followed it, even if that is no longer retained. It has no meaning for the latest save.
    pub superseded_at: Timestamp,
}

/// A segment as a runner sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delta {
    /// The version of the save that added it.
    pub version: Revision,
    pub at: Timestamp,
    pub segment: Segment,
    /// Whether the next save took that one's place in the list of checkpoints.
    pub is_replaced: bool,
}

impl Chain {
    /// The segments up to and including those of the save with this version.
    pub(super) fn segments(&self, through: Revision) -> impl Iterator<Item = Segment> {
        let deltas = self
            .deltas
            .iter()
            .take_while(move |delta| delta.version <= through);
        self.folded
            .iter()
            .copied()
            .map(Segment::whole)
            .chain(deltas.map(|delta| delta.segment))
    }
}

impl State {
    pub(super) fn decide_save(&mut self, command: &SaveCommand) -> Decision {
        match command {
            SaveCommand::Open {
                replica,
                writer,
                restore,
            } => self.open_directory(*replica, *writer, *restore),
            SaveCommand::Unstage { replica, writer } => self.unstage(*replica, *writer),
            SaveCommand::TrimHistory { bytes, quota } => {
                let target = self.blob_bytes().saturating_sub(*bytes);
                self.trim_history(*quota);
                self.give_up_history(Need::Short, &|state, _| state.blob_bytes() > target);
                Ok(Outcome::Done)
            }
            SaveCommand::Put { batch, saves } => self.put_saves(*batch, saves),
            SaveCommand::PutInline {
                save,
                bytes,
                compressed,
                quota,
            } => self.put_inline(save, *bytes, compressed, *quota),
            SaveCommand::StageFold {
                replica,
                segments,
                is_first,
            } => self.stage_fold(*replica, segments, *is_first),
            SaveCommand::Fold {
                replica,
                through,
                segments,
                stored,
            } => self.fold(*replica, *through, segments, stored),
        }
    }

    fn put_saves(&mut self, batch: Option<Stored>, saves: &[NewSave]) -> Decision {
        self.check_uncollected(batch.as_slice())?;
        let mut agents = BTreeSet::new();
        let mut outcomes = Vec::with_capacity(saves.len());
        let quota = batch.map_or(0, |batch| batch.quota);
        for save in saves {
            let bytes = self.batched_bytes(save, batch);
            let is_accepted = bytes.is_some_and(|bytes| self.check_save(save, bytes, quota).is_ok());
            // A version is the entry's revision, and must be unique within an agent.
            if is_accepted && agents.insert(save.replica.agent) {
                self.add_save(save);
            }
            let outcome = self.save_outcome(save, bytes.unwrap_or(0), quota);
            outcomes.push(outcome.unwrap_or(SaveOutcome::Skipped));
        }
        if let Some(batch) = batch {
            self.lost_blobs.remove(&batch.blob.id);
            self.evict_bundles_over(batch.quota);
        }
        // The reply may go to a manager of 0.4.0, which cannot decode the outcomes.
        if !self.is_v5() {
            return Ok(Outcome::Done);
        }
        Ok(Outcome::Saves(outcomes))
    }

    /// Rejects blobs that the managers may already have deleted.
    pub(super) fn check_uncollected(&self, blobs: &[Stored]) -> Result<(), Rejection> {
        match blobs.iter().all(|stored| stored.as_of >= self.collected) {
            true => Ok(()),
            false => Err(Rejection::Busy(
                "the data was uploaded too long ago: send it again".into(),
            )),
        }
    }

    /// The weight of a save's segments in the batch. Returns `None` if any other segment is not staged.
    fn batched_bytes(&self, save: &NewSave, batch: Option<Stored>) -> Option<u64> {
        let (mut batched, mut staged) = (0, self.chunks_of(save.replica));
        for segment in &save.segments {
            if batch.is_some_and(|batch| batch.blob == segment.blob) {
                batched += segment.weight();
            } else if !(segment.is_whole() && staged.remove(&segment.blob)) {
                return None;
            }
        }
        Some(batched)
    }

    /// The outcome of a save that has already taken effect, or that [`Self::check_save`] rejects. Any other save has none yet.
    pub fn save_outcome(&self, save: &NewSave, bytes: u64, quota: u64) -> Option<SaveOutcome> {
        let latest = self.checkpoint(save.replica);
        if let Some(same) = latest.filter(|one| (one.blob, one.epoch) == (save.link.save, save.writer.epoch))
        {
            return Some(SaveOutcome::Saved(same));
        }
        Some(match self.check_save(save, bytes, quota).err()? {
            Rejection::Busy(_) => SaveOutcome::Outdated {
                latest,
                takes_delta: self.takes_delta(save.replica),
            },
            other => SaveOutcome::Rejected(other),
        })
    }

    /// Checks a save's writer and predecessor, and that `bytes` more fit into the quota.
    ///
    /// # Errors
    /// `Refused` for a fenced writer, `Busy` if the save does not follow the latest one, and `Quota`.
    pub fn check_save(&self, save: &NewSave, bytes: u64, quota: u64) -> Result<(), Rejection> {
        if !planted!(StaleDeltaAccepted) {
            self.may_save(save.replica, Some(save.writer))?;
        }
        let (latest, link) = (self.checkpoint(save.replica), save.link);
        if latest.map(|one| one.version) != link.after || !(link.is_full || self.takes_delta(save.replica)) {
            return Err(Rejection::Busy("the save does not follow the latest one".into()));
        }
        let extended = self.quota_for_save(save, bytes, quota);
        self.room_for_save(save.replica, bytes, self.shrinks_directory(save, bytes), extended)
    }

    /// The quota for a save that adds `bytes`. Deleting files is the way out of a full quota, so a save that shrinks its directory
    /// by more may exceed it. The excess is bounded, because a runner could misreport the size.
    pub fn quota_for_save(&self, save: &NewSave, bytes: u64, quota: u64) -> u64 {
        let latest = self.checkpoint(save.replica);
        let freed = latest.map_or(0, |one| one.blob.bytes.saturating_sub(save.link.save.bytes));
        if freed >= bytes {
            quota.saturating_add((quota / 8).max(64 << 20))
        } else {
            quota
        }
    }

    /// Whether a delta can follow the latest checkpoint. If not, the runner sends all files, which also replaces lost data.
    pub fn takes_delta(&self, replica: ReplicaId) -> bool {
        self.checkpoint(replica).is_some_and(|latest| {
            self.chain(replica, latest.version)
                .is_some_and(|chain| chain.deltas.len() < MAX_DELTAS)
                && !self.is_save_lost(replica, latest.version)
        })
    }

    pub(super) fn add_save(&mut self, save: &NewSave) {
        let (replica, link, version) = (save.replica, save.link, self.revision);
        let all = self.checkpoints(replica);
        let saved = Checkpoint {
            version,
            blob: link.save,
            epoch: save.writer.epoch,
            // Retention needs the checkpoints in the order of their times.
            at: save
                .at
                .min(self.now)
                .max(all.last().map(|one| one.at).unwrap_or_default()),
            incremental: true,
            lag_millis: save.lag_millis,
            restored_from: 0,
        };
        let replaces = self.replaces_latest(replica, saved);
        let earlier = &all[..all.len() - usize::from(replaces)];
        // A history is thinned only when it grows, because a replica may save hundreds of times a second.
        let kept: Arc<[_]> = match replaces && self.has_history(replica) {
            true => earlier.iter().copied().chain([saved]).collect(),
            false => self
                .outliving(replica, earlier)
                .into_iter()
                .chain([saved])
                .collect(),
        };
        let only_extends =
            replaces && !link.is_full && kept.len() == all.len() && self.staged_chunks(replica).is_empty();

        let base = link
            .after
            .filter(|_| !link.is_full)
            .and_then(|after| self.chain(replica, after));
        let mut chain = base.map(|base| Chain::clone(base)).unwrap_or_default();
        if let Some(last) = chain
            .deltas
            .last_mut()
            .filter(|last| Some(last.version) == link.after)
        {
            last.is_replaced = replaces;
        }
        let delta = |&segment| Delta {
            version,
            at: self.now,
            segment,
            is_replaced: false,
        };
        chain.deltas.extend(save.segments.iter().map(delta));
        (chain.is_last, chain.taken_at) = (link.is_last, save.at.min(self.now));
        if !replaces {
            self.supersede_latest(replica, saved.at);
        }
        let change = |state: &mut Self| {
            state.saves_mut(replica).chains.insert(version, Arc::new(chain));
            state.set_checkpoints(replica, kept);
        };
        match save.segments[..] {
            // The usual case releases nothing, so it need not count all of the replica's segments again.
            [new] if only_extends && !self.may_hold(replica, new) => {
                change(self);
                self.index.note_segment(new);
                self.count_data(replica.agent, 0, new.weight());
            }
            _ => self.change_blobs_of(replica, change),
        }
        self.set_writing(replica, !link.is_last);
        if !link.is_blank {
            self.note_written(replica);
        }
        if let Some(placement) = self.active(replica).cloned() {
            self.note_volume_save(&placement, true);
        }
    }

    /// Whether the next save takes the place of the latest one, instead of leaving it in the history.
    fn replaces_latest(&self, replica: ReplicaId, next: Checkpoint) -> bool {
        let Some((latest, earlier)) = self.checkpoints(replica).split_last() else {
            return false;
        };
        self.chain(replica, latest.version).is_some_and(|chain| !chain.is_last)
            && latest.epoch == next.epoch
            && self.pending_restore(replica) != Some(latest.version)
            // The state before a long pause is worth keeping, however soon it followed the one before.
            && next.at.since(latest.at) < HISTORY_STEP
            && match earlier.last() {
                Some(_) if self.has_history(replica) => is_same_minute(latest.at, next.at),
                Some(previous) => latest.at.since(previous.at) < HISTORY_STEP,
                // The history has to begin somewhere, unless the spec keeps none.
                None => self.outliving(replica, &[*latest]).is_empty(),
            }
    }

    pub(super) fn saves_mut(&mut self, replica: ReplicaId) -> &mut Saves {
        Arc::make_mut(self.saves.entry(replica).or_default())
    }

    pub(super) fn chain(&self, replica: ReplicaId, version: Revision) -> Option<&Arc<Chain>> {
        self.saves.get(&replica)?.chains.get(&version)
    }

    /// Drops the chains of all but these checkpoints.
    pub(super) fn retain_chains(&mut self, replica: ReplicaId, kept: &[Checkpoint]) {
        if !self.saves.contains_key(&replica) {
            return;
        }
        let saves = self.saves_mut(replica);
        saves
            .chains
            .retain(|version, _| kept.binary_search_by_key(version, |one| one.version).is_ok());
        if saves.chains.is_empty() {
            self.saves.remove(&replica);
        } else if saves.chains.values().all(|chain| chain.deltas.is_empty()) {
            // No fold will come to release them.
            saves.folding = Arc::default();
        }
    }

    fn held_segments(&self, replica: ReplicaId) -> impl Iterator<Item = Segment> {
        self.saves.get(&replica).into_iter().flat_map(|saves| {
            let saved = saves
                .chains
                .values()
                .flat_map(|chain| chain.segments(Revision::MAX));
            saved.chain(saves.folding.iter().copied().map(Segment::whole))
        })
    }

    /// False if a replica certainly does not hold a segment. It does not read the folded segments, of which there may be thousands.
    fn may_hold(&self, replica: ReplicaId, segment: Segment) -> bool {
        let chains = self
            .saves
            .get(&replica)
            .into_iter()
            .flat_map(|saves| saves.chains.values());
        let mut deltas = chains.flat_map(|chain| &chain.deltas);
        self.names_blob(segment.blob.id) && (segment.is_whole() || deltas.any(|one| one.segment == segment))
    }

    /// The segments that a replica holds. Each counts once against the quota.
    pub(crate) fn segments_of(&self, replica: ReplicaId) -> BTreeSet<Segment> {
        self.held_segments(replica).collect()
    }

    /// The segments of an incremental save. One that was replaced stays readable until it is folded, so that a client can list the
    /// checkpoints of a busy replica and then download the latest one.
    pub fn save_segments(&self, replica: ReplicaId, version: Revision) -> Option<Vec<SaveSegment>> {
        let chain = self.chain_with(replica, version)?;
        Some(self.with_inline_bytes(replica, chain.segments(version)))
    }

    /// The chain of a save, or the one that has replaced it and still has its deltas.
    pub(super) fn chain_with(&self, replica: ReplicaId, version: Revision) -> Option<&Arc<Chain>> {
        let chains = &self.saves.get(&replica)?.chains;
        let has_replaced = |chain: &&Arc<Chain>| {
            chain
                .deltas
                .iter()
                .any(|one| one.version == version && one.is_replaced)
        };
        chains
            .get(&version)
            .or_else(|| chains.values().find(has_replaced))
    }

    /// Whether only a runner of version 0.4 or later can restore the checkpoint that a replica would start from.
    pub(crate) fn needs_runner_0_4(&self, replica: ReplicaId) -> bool {
        let wanted = self.pending_restore(replica);
        let next = self
            .checkpoints(replica)
            .iter()
            .rfind(|one| wanted.is_none_or(|version| version == one.version));
        let is_new =
            next.is_some_and(|one| one.incremental || one.epoch == 0 && one.blob.bytes > MAX_STATE_DIR_BYTES);
        // An open directory will be saved in the new format before its replica moves.
        self.is_v4() && (is_new || self.is_writing(replica))
    }

    /// Whether [`Self::needs_runner_0_4`] holds for any replica of an agent.
    pub(crate) fn has_new_saves(&self, agent: AgentId) -> bool {
        let saved = self.checkpoints_of(agent).map(|(replica, _)| replica);
        saved
            .chain(self.directories_of(agent))
            .any(|replica| self.needs_runner_0_4(replica))
    }

    /// Whether exactly the incremental checkpoints have chains.
    pub(crate) fn saves_are_sound(&self) -> bool {
        let chains = self
            .saves
            .iter()
            .flat_map(|(replica, saves)| saves.chains.keys().map(move |version| (replica, *version)));
        let saved = self.checkpoints.iter().flat_map(|(replica, all)| {
            all.iter()
                .filter(|one| one.incremental)
                .map(move |one| (replica, one.version))
        });
        chains.eq(saved)
    }
}

impl Index {
    pub(crate) fn note_segment(&mut self, segment: Segment) {
        self.blob_bytes += segment.weight();
        if let Some(blob) = segment.stored_in() {
            self.name_blob(blob);
        }
    }

    pub(super) fn forget_segment(&mut self, segment: Segment) {
        self.blob_bytes -= segment.weight();
        if let Some(blob) = segment.stored_in() {
            self.unname_blob(blob);
        }
    }
}
