//! Restoring a save, and listing its files.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::CheckpointView;
pub use crate::model::save::SavedFile;
use crate::model::{Revision, Timestamp};

/// A request to restart a replica from an earlier save.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The save: its version, or the last one at or before an RFC 3339 time or an age such as `10m ago`.
    pub to: String,
    /// The replica's number. It defaults to the replica that has the version, and otherwise to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
}

/// An accepted restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreView {
    /// The revision of the request. The replica starts from the save under its first epoch after this.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The chosen save.
    pub save: CheckpointView,
}

/// One page of the entries of a save, sorted by path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SavedFiles {
    /// The replica's number.
    pub replica: u32,
    /// The version of the save.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// When the files had this content; null if a newer save has just replaced this one.
    pub saved_at: Option<Timestamp>,
    /// The size of the selected files on all pages, in bytes.
    pub bytes: u64,
    /// The entries on this page.
    pub items: Vec<SavedFile>,
    /// Pass this as `?continue=` to get the next page of the same save; null on the last page.
    #[serde(rename = "continue")]
    pub next: Option<String>,
}
