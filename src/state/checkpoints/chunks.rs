//! Checkpoints of state directories, which are stored as chunks.
//!
//! The checkpoints of a replica share their chunks, and each distinct chunk counts once against the quota. A save can reuse only
//! the replica's own chunks, so knowing the hash of another agent's chunk gives no access to it.

use std::collections::BTreeSet;

use super::checkpoint::Content;
use crate::{
    Decision, State,
    command::{Outcome, Precondition, Rejection, Stored, Writer},
    model::{
        Agent, AgentSpec, Blob, Checkpoint, MAX_CHUNKS, MAX_STATE_DIR_BYTES, ReplicaId, Revision,
        save::MAX_SAVE_ARCHIVE_BYTES,
    },
};

/// The version under which the chunks of an unfinished save are retained. No checkpoint has it.
const STAGED: Revision = 0;

impl State {
    pub(super) fn stage_chunks(
        &mut self,
        replica: ReplicaId,
        writer: Option<Writer>,
        chunks: &[Stored],
        is_first: bool,
    ) -> Decision {
        self.may_save(replica, writer)?;
        let bytes = chunks.iter().map(|stored| stored.blob.weight()).sum();
        for stored in chunks {
            if stored.as_of < self.collected {
                return Err(Rejection::Busy(
                    "a chunk was uploaded too long ago: send it again".into(),
                ));
            }
            self.room_for_blobs(bytes, stored.quota)?;
        }
        let earlier = self.chunks.get(&(replica, STAGED)).cloned().unwrap_or_default();
        let earlier_bytes = earlier.iter().map(|one| one.bytes).sum::<u64>();
        if let Some(agent) = self.agent(replica.agent).filter(|_| writer.is_none()) {
            self.check_blob_quota(&agent.spec.name, 0, bytes)?;
        }
        if let Some(quota) = chunks.iter().map(|stored| stored.quota).min() {
            match writer {
                Some(_) => self.room_for_chunks(replica, bytes, quota)?,
                None => self.check_unreserved(self.agent_name(replica), bytes, quota)?,
            }
        }
        // No single save is this large, so the earlier chunks are left over from failed ones.
        let max_bytes = if self.is_v4() {
            MAX_SAVE_ARCHIVE_BYTES
        } else {
            2 * MAX_STATE_DIR_BYTES
        };
        let is_full = earlier.len() > MAX_CHUNKS || earlier_bytes > max_bytes;
        let earlier = earlier.iter().copied().filter(|_| !is_full && !is_first);
        let staged = earlier.chain(chunks.iter().map(|stored| stored.blob)).collect();
        for stored in chunks {
            self.lost_blobs.remove(&stored.blob.id);
        }
        self.change_blobs_of(replica, |state| {
            state.chunks.insert((replica, STAGED), staged);
        });
        chunks
            .iter()
            .for_each(|stored| self.evict_bundles_over(stored.quota));
        Ok(Outcome::Done)
    }

    pub(super) fn put_directory(
        &mut self,
        replica: ReplicaId,
        writer: Option<Writer>,
        (blob, chunks): (Blob, &[Blob]),
        condition: &Precondition,
    ) -> Decision {
        if let Some(saved) = self.check_put(replica, writer, blob, condition)? {
            return Ok(Outcome::CheckpointSaved(saved));
        }
        let known = self.chunks_of(replica);
        if !chunks.iter().all(|chunk| known.contains(chunk)) {
            return Err(Rejection::Busy(
                "a chunk is no longer stored: send it again".into(),
            ));
        }
        if chunks.is_empty() || chunks.iter().map(|chunk| chunk.bytes).sum::<u64>() != blob.bytes {
            return Err(Rejection::Refused(
                "the chunks do not add up to the archive".into(),
            ));
        }
        if writer.is_none() {
            // The operator's later choice wins.
            self.take_restore(replica);
        }
        let epoch = writer.map_or(0, |writer| writer.epoch);
        Ok(self.add_checkpoint(replica, epoch, blob, Content::Chunks(chunks.into())))
    }

    /// The chunks of a replica's unfinished saves.
    pub fn staged_chunks(&self, replica: ReplicaId) -> &[Blob] {
        self.chunks.get(&(replica, STAGED)).map_or(&[], |chunks| chunks)
    }

    pub(super) fn unstage(&mut self, replica: ReplicaId, writer: Writer) -> Decision {
        self.may_save(replica, Some(writer))?;
        self.change_blobs_of(replica, |state| drop(state.chunks.remove(&(replica, STAGED))));
        Ok(Outcome::Done)
    }

    pub(super) fn content_of(&self, replica: ReplicaId, version: Revision) -> Content {
        let chunks = self.chunks.get(&(replica, version)).cloned().map(Content::Chunks);
        let chain = self.chain(replica, version).cloned().map(Content::Chain);
        chunks.or(chain).unwrap_or(Content::Blob)
    }

    /// Rejects a spec that would unpack, as a state directory, a checkpoint that the agent has saved through its local API.
    pub(crate) fn check_state_dir(&self, known: &Agent, spec: &AgentSpec) -> Result<(), Rejection> {
        if !spec.has_state_dir() || known.spec.has_state_dir() {
            return Ok(());
        }
        let mut latest = self
            .checkpoints_of(known.id)
            .filter_map(|(replica, all)| Some((replica, all.last()?)));
        let plain = latest.find(|(replica, one)| {
            one.epoch != 0 && matches!(self.content_of(*replica, one.version), Content::Blob)
        });
        let name = &spec.name;
        plain.map_or(Ok(()), |(_, one)| {
            Err(Rejection::Busy(format!(
                "checkpoint {} of agent `{name}` is not a state directory: run `quorate agent pause {name} --wait`, then delete \
                 its checkpoints with `quorate agent checkpoint rm`, or upload a tar archive with `quorate agent checkpoint put`",
                one.version
            )))
        })
    }

    /// The chunks of each version of a replica's checkpoint, and the staged ones.
    pub(super) fn chunk_lists(&self, replica: ReplicaId) -> impl Iterator<Item = (Revision, &[Blob])> {
        let lists = self.chunks.range((replica, STAGED)..=(replica, Revision::MAX));
        lists.map(|((_, version), chunks)| (*version, &**chunks))
    }

    /// The chunks that a replica's next save can reuse.
    pub fn chunks_of(&self, replica: ReplicaId) -> BTreeSet<Blob> {
        self.chunk_lists(replica)
            .flat_map(|(_, chunks)| chunks)
            .copied()
            .collect()
    }

    /// The blobs of those `checkpoints` that are stored in one piece.
    pub(super) fn unchunked(
        &self,
        replica: ReplicaId,
        checkpoints: &[Checkpoint],
    ) -> impl Iterator<Item = Blob> {
        let whole = checkpoints
            .iter()
            .filter(move |one| matches!(self.content_of(replica, one.version), Content::Blob));
        whole.map(|one| one.blob)
    }

    /// The blobs that a replica holds, each as often as it counts against the quota.
    pub(crate) fn blobs_of(&self, replica: ReplicaId) -> Vec<Blob> {
        let whole = self.unchunked(replica, self.checkpoints(replica));
        whole.chain(self.chunks_of(replica)).collect()
    }

    /// The blobs that hold a checkpoint's bytes, in order. For an incremental save, the blobs that have its segments.
    pub fn parts_of(&self, replica: ReplicaId, checkpoint: &Checkpoint) -> Vec<Blob> {
        match self.content_of(replica, checkpoint.version) {
            Content::Blob => vec![checkpoint.blob],
            Content::Chunks(chunks) => chunks.to_vec(),
            Content::Chain(chain) => chain
                .segments(Revision::MAX)
                .filter_map(|one| one.stored_in())
                .collect(),
        }
    }
}
