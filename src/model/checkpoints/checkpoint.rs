//! Checkpoints: the saved state of a replica, and how a runner hands it to its manager and gets it back.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Blob, PlacementId, ProcessSignal, Revision, Timestamp, encoding::named::named};

/// One saved state of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Checkpoint {
    /// The revision of the entry that took it.
    pub version: Revision,
    /// Its bytes.
    pub blob: Blob,
    /// The epoch that it was written under; zero where an operator has put it.
    #[serde(default)]
    pub epoch: Revision,
    /// Log time of that entry.
    pub at: Timestamp,
}

named!(Checkpoint, omit & ["epoch"]);

/// When checkpoints are requested from an agent, and how many are retained. The latest checkpoint is always retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct CheckpointPolicy {
    /// The number of checkpoints to retain for each replica.
    #[schema(minimum = 1, maximum = 100)]
    pub keep: u32,
    /// When a new checkpoint is saved, checkpoints older than this many seconds are deleted; 0 means no age limit.
    #[schema(maximum = 31536000)]
    pub keep_seconds: u32,
    /// The interval between checkpoint requests, in seconds; 0 disables periodic requests.
    #[schema(maximum = 31536000)]
    pub every_seconds: u32,
    /// The signal that requests a checkpoint. Without one, the agent learns of requests only through `GET /v1/checkpoint/wanted`
    /// on the local API.
    pub signal: Option<ProcessSignal>,
}

named!(
    CheckpointPolicy,
    omit & ["keep_seconds", "every_seconds", "signal"]
);

impl Default for CheckpointPolicy {
    fn default() -> Self {
        Self {
            keep: 3,
            keep_seconds: 0,
            every_seconds: 0,
            signal: None,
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
    /// Carries the calls of all its agents to the hub, as [`HubFrame`](crate::model::hub::HubFrame)s, for as long as it lasts.
    Hub,
    /// Carries one request of an agent to another one, after a [`ProxyCall`](crate::model::ProxyCall).
    Proxy,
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
}

/// The largest [`CallResponse`], in bytes.
pub const MAX_CALL_ANSWER_BYTES: usize = 4 << 10;
