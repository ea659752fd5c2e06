//! Response types for scheduled backups.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{BackupKind, ManagerId, Revision, Timestamp};

/// The status of scheduled backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    /// The interval between backups; 0 if they are off.
    pub every_seconds: u64,
    /// The revision of the last request for a backup that the leader has seen.
    #[schema(value_type = u64)]
    pub request: Revision,
    /// The destinations; empty if backups are off.
    pub destinations: Vec<BackupDestinationView>,
}

/// A destination of scheduled backups, and its last results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDestinationView {
    /// The kind of destination.
    pub kind: BackupKind,
    /// The directory or the URL.
    pub location: String,
    /// The problem and its remedy; null if there is none.
    pub problem: Option<String>,
    /// The number of failed attempts since the last success.
    pub failures: u32,
    /// The last backup that was stored and verified.
    pub last_success: Option<BackupFileView>,
    /// The last failed attempt, even if a success followed.
    pub last_failure: Option<BackupFailureView>,
}

/// A backup that was stored and verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupFileView {
    /// When the backup began.
    pub at: Timestamp,
    /// The backup has all changes up to this revision.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The manager that wrote it. A file in a directory is on this manager's machine.
    #[schema(value_type = u64)]
    pub manager: ManagerId,
    /// Its path or URL.
    pub file: String,
    /// Its size.
    pub bytes: u64,
}

/// A failed attempt to make a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupFailureView {
    /// When it failed.
    pub at: Timestamp,
    /// The revision that it was to save.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The manager that tried.
    #[schema(value_type = u64)]
    pub manager: ManagerId,
    /// The error.
    pub reason: String,
}
