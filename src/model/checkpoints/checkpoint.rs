//! Checkpoints: the saved state of a replica, and how a runner hands it to its manager and gets it back.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Blob, BundleId, PlacementId, ProcessSignal, Revision, Timestamp, encoding::named::named};

/// The most bytes that the files of a state directory may take before cluster version 4, or with a runner before version 0.4.
pub const MAX_STATE_DIR_BYTES: u64 = 1 << 30;

/// The most chunks in the archive of a state directory.
pub const MAX_CHUNKS: usize = 10_000;

/// The largest chunk, in bytes.
pub const MAX_CHUNK_BYTES: u32 = 2 << 20;

/// The largest frame with the list of an archive's chunks, in bytes.
pub const MAX_CHUNK_LIST_BYTES: usize = 40 * MAX_CHUNKS;

/// One saved state of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Checkpoint {
    /// The revision of the entry that took it.
    pub version: Revision,
    /// The SHA-256 and size of its bytes. Those of a state directory are stored as chunks, not under this name.
    pub blob: Blob,
    /// The epoch that it was written under; zero where an operator has put it.
    #[serde(default)]
    pub epoch: Revision,
    /// Log time of that entry. For an incremental save, the time at which the directory had this content.
    pub at: Timestamp,
    /// Whether it is an incremental save of a state directory. The id in `blob` is then random, and not a SHA-256.
    #[serde(default)]
    pub incremental: bool,
    /// For an incremental save, the age of its oldest write when a manager received it, in milliseconds.
    #[serde(default)]
    pub lag_millis: u32,
    /// The version of the checkpoint that it restores; otherwise zero.
    #[serde(default)]
    pub restored_from: Revision,
}

named!(
    Checkpoint,
    omit & ["epoch", "incremental", "lag_millis", "restored_from"]
);

/// When checkpoints are requested from an agent, and how many are retained. The latest checkpoint is always retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct CheckpointPolicy {
    /// The number of checkpoints to retain for each replica. Of the saves of a running process's state directory, one a minute
    /// is retained. If it is omitted, 3 are retained, and a new spec also gets `history`.
    // Zero stands for an omitted value until apply completes the spec: see `history.rs`.
    #[serde(
        default,
        deserialize_with = "super::history::explicit_keep",
        skip_serializing_if = "super::history::is_omitted"
    )]
    #[schema(minimum = 1, maximum = 100)]
    pub keep: u32,
    /// When a new checkpoint is saved, checkpoints older than this many seconds are deleted; 0 means no age limit.
    #[schema(maximum = 31536000)]
    pub keep_seconds: u32,
    /// The interval between checkpoint requests, in seconds; 0 disables periodic requests. With `directory`, this is the
    /// interval between saves, and 0 starts a save within half a second of a write.
    #[schema(maximum = 31536000)]
    pub every_seconds: u32,
    /// The signal that requests a checkpoint. Without one, the agent learns of requests only through `GET /v1/checkpoint/wanted`
    /// on the local API.
    pub signal: Option<ProcessSignal>,
    /// Gives each replica a writable directory, named in `QUORATE_STATE_DIR`, of at most 10 GiB. The runner saves it as the
    /// checkpoint, as it changes and when the process exits, and restores it before the process starts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub directory: bool,
    /// Also retains a save of the state directory and the kept files for each minute of the last hour, each hour of the last day and
    /// each day of the last week, while there is room. It defaults to true for a new spec that omits `keep`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<bool>,
}

named!(
    CheckpointPolicy,
    omit & ["keep_seconds", "every_seconds", "signal", "directory", "history"]
);

impl Default for CheckpointPolicy {
    fn default() -> Self {
        Self {
            keep: super::history::DEFAULT_KEEP,
            keep_seconds: 0,
            every_seconds: 0,
            signal: None,
            directory: false,
            history: None,
        }
    }
}

/// The header of a stream that a runner opens to its manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunnerCall {
    /// Saves a checkpoint. The manager asks for its bytes with [`CallResponse::Bytes`], and then answers once more.
    PutCheckpoint {
        /// Who writes it.
        placement: PlacementId,
        /// Under which epoch.
        epoch: Revision,
        /// Its bytes.
        blob: Blob,
        /// The version that it follows. So a write that was given up can't overtake a later one.
        after: Option<Revision>,
    },
    /// Reads a checkpoint. Its bytes follow [`CallResponse::Bytes`].
    GetCheckpoint {
        /// Who is to have it.
        placement: PlacementId,
        /// Which one.
        version: Revision,
        /// How many of its bytes the runner has.
        offset: u64,
    },
    /// Carries the calls of all its agents to the hub, as [`HubFrame`](crate::hub::HubFrame)s, for as long as it lasts.
    Hub,
    /// Carries one request of an agent to another one, after a [`ProxyCall`](crate::ProxyCall).
    Proxy,
    /// Saves the archive of a state directory. A frame with the list of its chunks follows. The manager answers with
    /// [`CallResponse::MissingChunks`], receives those chunks in order, and then answers once more.
    PutDirectory {
        /// The placement that writes it.
        placement: PlacementId,
        /// The placement's epoch.
        epoch: Revision,
        /// The SHA-256 and size of the whole archive.
        blob: Blob,
        /// The version that it follows.
        after: Option<Revision>,
    },
    /// Reads a bundle that a placement in the container needs. Its bytes follow [`CallResponse::Bundle`].
    GetBundle {
        /// The bundle.
        bundle: BundleId,
        /// The number of bytes that the runner already has.
        offset: u64,
    },
    /// Reports the result of a [`Prefetch`](crate::Prefetch). The answer is [`CallResponse::Recorded`].
    Prefetched {
        /// The placement that is to be replaced.
        placement: PlacementId,
        /// The revision at which the rollout started.
        rollout: Revision,
        /// Whether it failed. If so, a frame with the reason follows.
        failed: bool,
    },
    /// Reports the activity of a process whose agent may sleep. The answer is [`CallResponse::Recorded`].
    Activity {
        /// The process's placement.
        placement: PlacementId,
        /// Its activity.
        activity: crate::ProcessActivity,
    },
    /// Asks what to do with an unsaved state directory that has outlasted its epoch. The answer is [`CallResponse::Directory`].
    CheckDirectory {
        /// The replica that wrote it.
        replica: crate::ReplicaId,
        /// The epoch under which it was written.
        epoch: Revision,
        /// The version of the checkpoint that it is based on.
        base: Option<Revision>,
    },
    /// Asks how long a stopping placement may finish its work. The answer is [`CallResponse::Drain`].
    Drain(PlacementId),
    /// Adds the runner's Docker Engine to the cluster. A frame with its optional [`EngineUrl`](crate::EngineUrl) follows. The
    /// answer is [`CallResponse::Recorded`], or [`CallResponse::Fenced`] if the runner lacks the permission. Without a URL nothing is
    /// added, and a second frame has the runner's name and, if its engine cannot be used, the reason.
    OfferEngine,
    /// Asks whether a runner that drains before it stops has anything to wait for. The answer is [`CallResponse::Departure`].
    Departure,
    /// Announces that a process may write to its state directory. The answer is [`CallResponse::Opened`] or
    /// [`CallResponse::NeedsArchive`].
    OpenDirectory {
        placement: PlacementId,
        epoch: Revision,
        /// A random number if the directory was restored for this process. It identifies a repeated call.
        restore: Option<u64>,
    },
    /// Saves the changes of a state directory.
    PutSave(super::save::SaveHeader),
    /// Reads an incremental save. A frame with the sizes of its segments follows [`CallResponse::Bytes`]. The runner then sends
    /// [`SegmentRead`](super::save::SegmentRead)s, and the bytes of each follow another [`CallResponse::Bytes`].
    ReadSave {
        placement: PlacementId,
        version: Revision,
    },
    /// Asks whether a job's restart has been counted, and may go ahead. If so, the answer is [`CallResponse::Recorded`].
    CheckAttempt { placement: PlacementId, restarts: u32 },
    /// Carries one connection of a link, after the answer `Result<(), ProxyError>`.
    Link {
        placement: PlacementId,
        /// The link's position in the spec of that placement.
        index: usize,
    },
    /// Like [`Self::PutSave`], in one round trip. It needs [`INLINE_SAVES_VERSION`](crate::session::INLINE_SAVES_VERSION).
    PutInlineSave(super::save::InlineHeader),
}

impl RunnerCall {
    /// Whether it needs the runner's session. Calls to other agents continue without one.
    pub fn needs_session(&self) -> bool {
        !matches!(self, Self::Proxy | Self::Link { .. })
    }
}

/// A manager's response to a [`RunnerCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallResponse {
    /// The checkpoint's data is to be transferred next, starting at an offset.
    Bytes {
        /// The number of bytes to skip.
        offset: u64,
    },
    /// The checkpoint is on a quorum of disks and in the log.
    Saved(Checkpoint),
    /// The call expected a different latest checkpoint. This is the replica's actual one.
    Latest(Option<Checkpoint>),
    /// The placement is no longer allowed to make the call, for this reason.
    Fenced(String),
    /// The cluster's storage quota is exhausted.
    Quota(String),
    /// The attempt failed, for this reason. A write may still take effect.
    Failed(String),
    /// The chunks that the manager needs: bit `n % 8` of byte `n / 8` is set for chunk `n`.
    MissingChunks(Vec<u8>),
    /// The rest of a bundle is transferred next.
    Bundle {
        /// The size of the whole bundle.
        bytes: u64,
    },
    /// The report is in the log.
    Recorded,
    /// The status of an unsaved state directory.
    Directory(DirectoryStatus),
    /// The current terms of a placement's drain.
    Drain {
        /// The time limit, from the start of the drain.
        seconds: u64,
        /// Whether its process has messages that it has not settled.
        holds_messages: bool,
    },
    /// The progress of the drain of a runner's container, and of the containers on its engine.
    Departure {
        /// Whether no replica is left.
        is_empty: bool,
        /// Whether a replica is leaving, or another container could take one.
        can_progress: bool,
    },
    /// The managers accept incremental saves of the directory.
    Opened {
        latest: Option<Checkpoint>,
        /// Whether the next save can be a delta on top of `latest`.
        takes_delta: bool,
    },
    /// The cluster is below version 4, and accepts no incremental save. Only a manager of 0.4.0 sends this.
    NeedsArchive,
}

/// How an unsaved state directory relates to the cluster's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryStatus {
    /// It is the replica's newest state.
    Current,
    /// The replica has another checkpoint by now, or the cluster has been restored or recovered.
    Superseded,
    /// Its agent has been deleted.
    Deleted,
}

/// The largest [`CallResponse`], in bytes.
pub const MAX_CALL_ANSWER_BYTES: usize = 4 << 10;
