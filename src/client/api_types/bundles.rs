//! Response types for bundles.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::BundleId;

/// A bundle, and the progress of its upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BundleView {
    /// The bundle's id.
    pub sha256: BundleId,
    /// The size of the archive, in bytes.
    pub bytes: u64,
    /// The number of bytes that the cluster has. Use it as the `offset` of the next part.
    pub received: u64,
    /// Whether the bundle is complete and verified, so that a spec can use it.
    pub complete: bool,
    /// Whether a generation of an agent uses the bundle. Other bundles are deleted an hour after their last upload request.
    pub in_use: bool,
    /// The maximum size of a part, in bytes.
    pub max_part: usize,
}
