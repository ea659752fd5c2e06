//! Commands that change bundles. A part's data is on a quorum of managers before its command is proposed.

use serde::{Deserialize, Serialize};

use super::Stored;
use crate::{BundleId, ContainerId, PlacementId, Revision};

/// A change of the stored bundles.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BundleCommand {
    /// Adds a part to a bundle. For the last part, the proposer has verified the SHA-256 of the whole.
    Append {
        /// The bundle.
        id: BundleId,
        /// The size of the whole bundle.
        bytes: u64,
        /// The offset of the part. At 0, it replaces all earlier parts.
        offset: u64,
        /// The bundle's version that the proposer saw. Any other version rejects the command. With the last part of a scoped
        /// upload, it is the version of the staged parts, which then become the bundle.
        seen: Option<Revision>,
        /// The part.
        stored: Stored,
    },
    /// Drops the parts of an upload that failed verification.
    Discard {
        /// The bundle.
        id: BundleId,
        /// The bundle's version that the proposer saw. At any other version, nothing is dropped.
        seen: Revision,
    },
    /// Restarts the retention of an unused bundle, because a client is about to deploy it.
    Touch(BundleId),
    /// Deletes unused bundles whose retention has ended.
    Collect,
    /// A runner reports the result of a prefetch.
    Prefetched {
        /// The runner's container.
        container: ContainerId,
        /// The placement that is to be replaced.
        placement: PlacementId,
        /// The revision at which the rollout started.
        rollout: Revision,
        /// Whether the bundles are ready, or why not.
        result: Result<(), String>,
    },
    /// Deletes unused bundles before their retention has ended, because space is short.
    Evict,
    /// Records that a scoped token has sent bytes that are stored already. The proposer has verified their digest.
    Claim {
        /// The bundle.
        id: BundleId,
        /// The size of the whole bundle.
        bytes: u64,
        /// The offset of the part, which must follow the bytes that the token's scope has sent before.
        offset: u64,
        /// The number of bytes that are claimed.
        length: u64,
        /// The bundle's version that the proposer saw. Any other version rejects the command.
        seen: Revision,
    },
}
