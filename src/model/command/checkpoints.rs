//! Commands that change checkpoints. A checkpoint's data is in its command, or on a quorum of managers before that is proposed.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Precondition, Rejection};
use crate::{
    Blob, BlobId, BlobOwner, Checkpoint, PlacementId, ReplicaId, Revision, Timestamp,
    save::{SaveChoice, SaveLink, Segment},
};

/// A change of a replica's checkpoints.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CheckpointCommand {
    /// Makes a blob the latest checkpoint of a replica.
    Put {
        /// Which replica.
        replica: ReplicaId,
        /// Who writes it; `None` for an operator, who may only while the replica has no placement.
        writer: Option<Writer>,
        /// Its bytes.
        stored: Stored,
        /// The precondition on the latest checkpoint.
        condition: Precondition,
    },
    /// An operator removes a checkpoint.
    Remove {
        /// Which replica's.
        replica: ReplicaId,
        /// Which one.
        version: Revision,
    },
    /// Blobs that were stored before this revision, and are not named by now, never will be. Managers may delete them.
    Collect {
        /// The revision.
        before: Revision,
    },
    /// The leader updates the list of blobs that no manager has.
    RecordLosses {
        /// Newly lost blobs, each with an object that needs it.
        lost: Vec<(BlobId, BlobOwner)>,
        /// Lost blobs that have reappeared or are no longer needed.
        cleared: Vec<BlobId>,
    },
    /// Retains chunks of a state directory until the replica's next `PutDirectory`.
    StageChunks {
        /// The replica.
        replica: ReplicaId,
        /// The process whose directory it is.
        writer: Writer,
        /// The chunks.
        chunks: Vec<Stored>,
    },
    /// Makes the archive of a state directory the latest checkpoint of a replica.
    PutDirectory {
        /// The replica.
        replica: ReplicaId,
        /// The process whose directory it is.
        writer: Writer,
        /// The SHA-256 and size of the whole archive.
        blob: Blob,
        /// The archive's bytes, in order. Each chunk is staged, or is part of an earlier checkpoint of the replica.
        chunks: Vec<Blob>,
        /// The precondition on the latest checkpoint.
        condition: Precondition,
    },
    /// A change of incremental saves.
    Save(SaveCommand),
    /// Retains a chunk of an operator's archive, which is too large for one blob.
    StageArchive {
        replica: ReplicaId,
        chunk: Stored,
        /// The first chunk replaces those of an abandoned upload.
        is_first: bool,
    },
    /// As `PutDirectory`, for an operator.
    PutArchive {
        replica: ReplicaId,
        blob: Blob,
        chunks: Vec<Blob>,
        condition: Precondition,
    },
    /// An operator restarts a replica from one of its checkpoints. The outcome has that checkpoint.
    Restore { replica: ReplicaId, to: SaveChoice },
}

/// A change of the incremental saves of state directories.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SaveCommand {
    /// Records that a process may write to its directory, and reports it if the writes of the previous one are not there.
    Open {
        replica: ReplicaId,
        writer: Writer,
        restore: Option<u64>,
    },
    /// Adds saves of different agents. Each is accepted or skipped on its own, and has its own [`SaveOutcome`].
    Put {
        /// The blob that their segments share. Any other segment must be staged.
        batch: Option<Stored>,
        saves: Vec<NewSave>,
    },
    /// Retains the new segments of a fold until it is complete.
    StageFold {
        replica: ReplicaId,
        segments: Vec<Stored>,
        is_first: bool,
    },
    /// Replaces the segments of the save with version `through` by equivalent ones, in every save that builds on it.
    Fold {
        replica: ReplicaId,
        through: Revision,
        segments: Vec<Blob>,
        /// Those of the segments that are neither staged nor part of a save.
        stored: Vec<Stored>,
    },
    /// Releases the staged chunks of an abandoned save, which take the room of the next one.
    Unstage { replica: ReplicaId, writer: Writer },
    /// Gives up the history that a quota needs, and at least `bytes` of it for a manager whose disk is nearly full. `quota` is
    /// that manager's `blobs.quota`.
    TrimHistory { bytes: u64, quota: u64 },
    /// Adds one save, whose only segment is in this command and then in the state, until it is folded. The outcome is
    /// [`SaveOutcome::Skipped`] if the state has no room for it.
    PutInline {
        /// Its `segments` are ignored.
        save: Box<NewSave>,
        /// The size of the segment before compression.
        bytes: u32,
        compressed: Bytes,
        /// The proposer's `blobs.quota`.
        quota: u64,
    },
}

/// One save in [`SaveCommand::Put`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewSave {
    pub replica: ReplicaId,
    pub writer: Writer,
    pub link: SaveLink,
    /// When the directory had this content.
    pub at: Timestamp,
    pub segments: Vec<Segment>,
    /// See [`Checkpoint::lag_millis`](crate::Checkpoint::lag_millis).
    pub lag_millis: u32,
}

/// The outcome of one save in [`SaveCommand::Put`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SaveOutcome {
    /// It is the replica's latest checkpoint, through this entry or an earlier one.
    Saved(Checkpoint),
    /// It does not follow the latest checkpoint, or is a delta where all files are needed.
    Outdated {
        latest: Option<Checkpoint>,
        takes_delta: bool,
    },
    /// Its writer is fenced, or it exceeds a quota.
    Rejected(Rejection),
    /// Its segments are not stored, or the entry has another save of its agent. It can be sent again.
    Skipped,
}

impl From<SaveCommand> for super::Command {
    fn from(command: SaveCommand) -> Self {
        Self::Checkpoint(CheckpointCommand::Save(command))
    }
}

/// The process that writes a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// Its placement.
    pub placement: PlacementId,
    /// Its epoch; another one than the replica's refuses the command.
    pub epoch: Revision,
    /// The start of its runner; another one refuses the command.
    pub boot: u64,
}

/// A blob that a quorum of managers has synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The blob.
    pub blob: Blob,
    /// They keep it until a `Collect` has passed this revision, which then refuses the command.
    pub as_of: Revision,
    /// What all blobs may take together, in bytes, as the manager is configured that took it.
    pub quota: u64,
}
