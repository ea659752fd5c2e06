//! Checkpoints, and the blobs that they name.
//!
//! Only the active placement of a replica writes its checkpoints, or an operator while it has no placement. So a runner that
//! was told the latest one when it got the placement knows of all later ones. They stay until their agent is deleted.
//!
//! A blob is stored before the entry that names it, and that entry may come late or never. So a manager keeps each blob
//! that it has stored until a `Collect` has passed the revision of its storing; after that no entry can name it.

use std::{collections::BTreeSet, sync::Arc};

use super::saves::Chain;
use crate::{
    Decision, Index, State,
    command::{CheckpointCommand, Outcome, Precondition, Rejection, Stored, Writer},
    model::{
        Agent, AgentId, Blob, BlobId, Checkpoint, Desired, ObjectKind, ReplicaId, Revision, save::Segment,
    },
};

/// Where a checkpoint's data is.
pub(super) enum Content {
    Blob,
    Chunks(Arc<[Blob]>),
    Chain(Arc<Chain>),
}

impl State {
    pub(crate) fn decide_checkpoint(&mut self, command: &CheckpointCommand) -> Decision {
        match command {
            CheckpointCommand::Put {
                replica,
                writer,
                stored,
                condition,
            } => self.put_checkpoint(*replica, *writer, *stored, condition),
            CheckpointCommand::Remove { replica, version } => self.remove_checkpoint(*replica, *version),
            CheckpointCommand::RecordLosses { lost, cleared } => self.record_losses(lost, cleared),
            CheckpointCommand::StageChunks {
                replica,
                writer,
                chunks,
            } => self.stage_chunks(*replica, Some(*writer), chunks, false),
            CheckpointCommand::StageArchive {
                replica,
                chunk,
                is_first,
            } => self.stage_chunks(*replica, None, &[*chunk], *is_first),
            CheckpointCommand::PutArchive {
                replica,
                blob,
                chunks,
                condition,
            } => self.put_directory(*replica, None, (*blob, chunks), condition),
            CheckpointCommand::Save(command) => self.decide_save(command),
            CheckpointCommand::Restore { replica, to } => self.restore_save(*replica, *to),
            CheckpointCommand::PutDirectory {
                replica,
                writer,
                blob,
                chunks,
                condition,
            } => self.put_directory(*replica, Some(*writer), (*blob, chunks), condition),
            CheckpointCommand::Collect { before } => {
                self.collected = self.collected.max(self.revision.min(*before));
                Ok(Outcome::Done)
            }
        }
    }

    fn put_checkpoint(
        &mut self,
        replica: ReplicaId,
        writer: Option<Writer>,
        Stored { blob, as_of, quota }: Stored,
        condition: &Precondition,
    ) -> Decision {
        if let Some(saved) = self.check_put(replica, writer, blob, condition)? {
            return Ok(Outcome::CheckpointSaved(saved));
        }
        Blob::check_size(blob.bytes).map_err(|why| Rejection::Refused(why.into()))?;
        if as_of < self.collected {
            return Err(Rejection::Busy(
                "the checkpoint's data was uploaded too long ago: send it again".into(),
            ));
        }
        self.room_for_checkpoint(replica, blob, quota)?;
        if let Some(agent) = self.agent(replica.agent).filter(|_| !self.is_last_save(replica)) {
            self.check_blob_quota(&agent.spec.name, self.freed_by_next(replica), blob.weight())?;
        }
        if writer.is_none() {
            // The operator's later choice wins.
            self.take_restore(replica);
        }
        let saved = self.add_checkpoint(
            replica,
            writer.map_or(0, |writer| writer.epoch),
            blob,
            Content::Blob,
        );
        self.evict_bundles_over(quota);
        Ok(saved)
    }

    /// Checks the writer and the precondition of a save. Returns the checkpoint if the same save has already taken effect.
    pub(super) fn check_put(
        &self,
        replica: ReplicaId,
        writer: Option<Writer>,
        blob: Blob,
        condition: &Precondition,
    ) -> Result<Option<Checkpoint>, Rejection> {
        self.may_save(replica, writer)?;
        let latest = self.checkpoint(replica);
        // If the condition holds, the same bytes get a new version, too: that refuses a late write.
        let Err(rejection) = condition.check(latest.map(|one| one.version)) else {
            return Ok(None);
        };
        let same =
            latest.filter(|one| writer.is_some_and(|writer| (one.blob, one.epoch) == (blob, writer.epoch)));
        same.map(Some).ok_or(rejection)
    }

    /// Adds the latest checkpoint.
    pub(super) fn add_checkpoint(
        &mut self,
        replica: ReplicaId,
        epoch: Revision,
        blob: Blob,
        content: Content,
    ) -> Outcome {
        self.add_copy(replica, (epoch, 0), blob, content)
    }

    /// Adds the latest checkpoint, with its epoch and the version that it restores.
    pub(super) fn add_copy(
        &mut self,
        replica: ReplicaId,
        (epoch, restored_from): (Revision, Revision),
        blob: Blob,
        content: Content,
    ) -> Outcome {
        let saved = Checkpoint {
            version: self.revision,
            blob,
            epoch,
            at: self.now,
            incremental: matches!(content, Content::Chain(_)),
            lag_millis: 0,
            restored_from,
        };
        let mut kept = self.outliving_next(replica);
        // A restore keeps what it replaces.
        let replaced = self.checkpoint(replica).filter(|_| restored_from != 0);
        kept.extend(replaced.filter(|one| kept.last() != Some(one)));
        let kept = kept.into_iter().chain([saved]).collect();
        self.supersede_latest(replica, saved.at);
        self.change_blobs_of(replica, |state| {
            match content {
                Content::Blob => {}
                Content::Chunks(chunks) => drop(state.chunks.insert((replica, saved.version), chunks)),
                Content::Chain(chain) => drop(state.saves_mut(replica).chains.insert(saved.version, chain)),
            }
            state.set_checkpoints(replica, kept);
        });
        // An operator has chosen this data, or its writer does not report its last save.
        self.set_writing(replica, false);
        Outcome::CheckpointSaved(saved)
    }

    /// Whether a process may write a replica's checkpoints now, or else an operator.
    ///
    /// # Errors
    /// `Refused` for a process that is fenced, `NotFound` and `Busy` for an operator.
    pub fn may_save(&self, replica: ReplicaId, writer: Option<Writer>) -> Result<(), Rejection> {
        let Some(writer) = writer else {
            let agent = self.agents.get(&replica.agent);
            let agent = agent.filter(|agent| agent.replica(replica.ordinal).is_some());
            return agent.map_or_else(
                || Err(no_replica(replica)),
                |agent| {
                    self.check_no_saved_volumes(agent)
                        .and_then(|()| self.has_no_process(agent, replica))
                },
            );
        };
        let acts = self.active(replica).is_some_and(|one| {
            let runner = self.containers.get(&one.container);
            (one.id, one.epoch) == (writer.placement, writer.epoch)
                && runner.is_some_and(|runner| runner.holds(writer.boot))
        });
        if acts || planted!(StaleCheckpointAccepted) {
            return Ok(());
        }
        Err(Rejection::Refused(format!(
            "epoch {} is stale: this process is no longer the active replica",
            writer.epoch
        )))
    }

    fn has_no_process(&self, agent: &Agent, replica: ReplicaId) -> Result<(), Rejection> {
        if self.placements_of_replica(replica).next().is_none() {
            return Ok(());
        }
        let (name, ordinal) = (&agent.spec.name, replica.ordinal);
        Err(Rejection::Busy(match agent.desired {
            Desired::Running => format!(
                "replica {name}/{ordinal} is placed in a container, so only its process can change its checkpoint: \
                 run `quorate agent pause {name} --wait` first"
            ),
            _ => format!("replica {name}/{ordinal} is still stopping: try again once it has stopped"),
        }))
    }

    /// Whether the cluster has room for one more checkpoint. One that takes no more than those that it replaces always has.
    ///
    /// # Errors
    /// `Quota`.
    pub fn room_for_checkpoint(&self, replica: ReplicaId, blob: Blob, quota: u64) -> Result<(), Rejection> {
        let freed = self.freed_by_next(replica);
        let total = self.index.blob_bytes - freed + blob.weight();
        if blob.weight() <= freed {
            return Ok(());
        }
        if self.fits_without_history(total, quota) {
            return match self.is_last_save(replica) {
                true => Ok(()),
                false => self.check_unreserved(self.agent_name(replica), blob.weight() - freed, quota),
            };
        }
        Err(over_quota(self.quota_sizes(total, quota)))
    }

    /// The size of the checkpoints that a replica's next one replaces.
    fn freed_by_next(&self, replica: ReplicaId) -> u64 {
        let weight = |all: &[Checkpoint]| self.unchunked(replica, all).map(Blob::weight).sum::<u64>();
        weight(self.checkpoints(replica)) - weight(&self.outliving_next(replica))
    }

    /// Whether a replica's process is being stopped or moved, so that it cannot save again later.
    fn is_last_save(&self, replica: ReplicaId) -> bool {
        self.active(replica)
            .is_some_and(|one| !self.shall_run(one) || self.index.moving.contains_key(&replica))
    }

    /// Checks that `bytes` more fit into the quota.
    ///
    /// # Errors
    /// `Quota`.
    pub fn room_for_blobs(&self, bytes: u64, quota: u64) -> Result<(), Rejection> {
        let total = self.index.blob_bytes.saturating_add(bytes);
        if bytes == 0 || self.fits_without_history(total, quota) {
            return Ok(());
        }
        Err(over_quota(self.quota_sizes(total, quota)))
    }

    /// The checkpoints of a replica that stay when the next one comes.
    fn outliving_next(&self, replica: ReplicaId) -> Vec<Checkpoint> {
        self.outliving(replica, self.checkpoints(replica))
    }

    fn remove_checkpoint(&mut self, replica: ReplicaId, version: Revision) -> Decision {
        let (all, agent) = (self.checkpoints(replica), self.agents.get(&replica.agent));
        let agent = agent.filter(|_| all.iter().any(|one| one.version == version));
        let agent = agent.ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Checkpoint,
            name: version.to_string(),
        })?;
        if all.last().is_some_and(|latest| latest.version == version) {
            self.has_no_process(agent, replica)?;
        }
        let kept = all.iter().copied().filter(|one| one.version != version).collect();
        if self.pending_restore(replica) == Some(version) {
            self.take_restore(replica);
        }
        self.change_blobs_of(replica, |state| state.set_checkpoints(replica, kept));
        Ok(Outcome::Done)
    }

    /// Changes a replica's checkpoints or chunks, and updates the index of blobs.
    pub(super) fn change_blobs_of(&mut self, replica: ReplicaId, change: impl FnOnce(&mut Self)) {
        let (before, had) = (self.blobs_of(replica), self.segments_of(replica));
        change(self);
        let (after, has) = (self.blobs_of(replica), self.segments_of(replica));
        self.count_data(replica.agent, weight_of(&before, &had), weight_of(&after, &has));
        has.difference(&had).for_each(|new| self.index.note_segment(*new));
        for old in had.difference(&has) {
            self.index.forget_segment(*old);
            self.release_inline(replica, *old);
        }
        after.into_iter().for_each(|blob| self.index.note_blob(blob));
        before.into_iter().for_each(|blob| self.index.forget_blob(blob));
    }

    /// Sets a replica's checkpoints, and drops all chunks and segments that they do not need.
    pub(super) fn set_checkpoints(&mut self, replica: ReplicaId, kept: Arc<[Checkpoint]>) {
        // With another latest checkpoint, an unsaved directory has been saved or superseded.
        if kept.last().copied() != self.checkpoint(replica) && self.unsaved.contains_key(&replica) {
            self.unsaved.remove(&replica);
        }
        let versions = self.chunk_lists(replica).map(|(version, _)| version);
        let dropped = versions.filter(|version| kept.iter().all(|one| one.version != *version));
        for version in dropped.collect::<Vec<_>>() {
            self.chunks.remove(&(replica, version));
        }
        self.retain_chains(replica, &kept);
        if kept.is_empty() {
            self.checkpoints.remove(&replica);
        } else {
            self.checkpoints.insert(replica, kept);
        }
    }

    /// Forgets the checkpoints of an agent that is gone.
    pub(crate) fn drop_checkpoints(&mut self, agent: AgentId) {
        self.drop_unsaved(agent);
        self.drop_directories(agent);
        self.restore_points.remove(&agent);
        self.set_restores(agent, Vec::new());
        for replica in self.replicas_with_blobs(agent) {
            self.change_blobs_of(replica, |state| state.set_checkpoints(replica, Arc::default()));
        }
    }

    /// The size of an agent's checkpoints and of its unfinished saves.
    pub(crate) fn checkpoint_bytes(&self, agent: AgentId) -> u64 {
        let replicas = self.replicas_with_blobs(agent).into_iter();
        replicas
            .map(|replica| weight_of(&self.blobs_of(replica), &self.segments_of(replica)))
            .sum()
    }

    fn replicas_with_blobs(&self, agent: AgentId) -> BTreeSet<ReplicaId> {
        let key = |ordinal| (ReplicaId { agent, ordinal }, 0);
        let staging = self
            .chunks
            .range(key(0)..key(u32::MAX))
            .map(|((replica, _), _)| *replica);
        let saved = self.checkpoints_of(agent).map(|(replica, _)| replica);
        saved.chain(staging).collect()
    }

    /// The latest checkpoint of a replica.
    pub fn checkpoint(&self, replica: ReplicaId) -> Option<Checkpoint> {
        self.checkpoints(replica).last().copied()
    }

    /// The checkpoints of a replica, oldest first.
    pub fn checkpoints(&self, replica: ReplicaId) -> &[Checkpoint] {
        self.checkpoints.get(&replica).map_or(&[], |all| all)
    }

    /// Those of each replica that an agent has or had, by ordinal.
    pub fn checkpoints_of(&self, agent: AgentId) -> impl Iterator<Item = (ReplicaId, &[Checkpoint])> {
        let of = |ordinal| ReplicaId { agent, ordinal };
        let all = self.checkpoints.range(of(0)..=of(u32::MAX));
        all.map(|(replica, all)| (*replica, &**all))
    }

    /// All blobs that are named, by id.
    pub fn blobs(&self) -> impl Iterator<Item = Blob> {
        self.index.blobs.values().map(|(blob, _)| *blob)
    }

    /// Whether a blob is named.
    pub fn names_blob(&self, id: BlobId) -> bool {
        self.index.blobs.contains_key(&id)
    }

    /// The number of bytes that checkpoints, bundles and packed states count towards the quota.
    pub fn blob_bytes(&self) -> u64 {
        self.index.blob_bytes
    }

    /// No entry will name a blob that was stored before this revision and is not named now.
    pub fn collected(&self) -> Revision {
        self.collected
    }
}

fn weight_of(blobs: &[Blob], segments: &BTreeSet<Segment>) -> u64 {
    let segments = segments.iter().map(|segment| segment.weight());
    blobs.iter().map(|blob| blob.weight()).chain(segments).sum()
}

pub(super) fn no_replica(replica: ReplicaId) -> Rejection {
    Rejection::NotFound {
        kind: ObjectKind::Agent,
        name: replica.to_string(),
    }
}

impl Index {
    pub(crate) fn note_blob(&mut self, blob: Blob) {
        self.blob_bytes += blob.weight();
        self.name_blob(blob);
    }

    /// Keeps a blob, and counts nothing against the quota of checkpoints.
    pub(crate) fn name_blob(&mut self, blob: Blob) {
        self.blobs.entry(blob.id).or_insert((blob, 0)).1 += 1;
    }

    pub(crate) fn forget_blob(&mut self, blob: Blob) {
        self.blob_bytes -= blob.weight();
        self.unname_blob(blob);
    }

    pub(crate) fn unname_blob(&mut self, blob: Blob) {
        if let Some((blob, names @ 2..)) = self.blobs.remove(&blob.id) {
            self.blobs.insert(blob.id, (blob, names - 1));
        }
    }
}

fn over_quota((total, quota): (String, String)) -> Rejection {
    Rejection::Quota(format!(
        "checkpoints, bundles and large states of keys would use {total} in total, over the quota of {quota}: \
         delete checkpoints, keys or agents, lower `checkpoint.keep`, or raise `blobs.quota` on the managers"
    ))
}
