//! The replicated record of scheduled backups: where they go, and how the last attempts ended.
//!
//! The schedule and the retry delays are computed from this record, so a new leader continues where the previous one stopped.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ManagerId, Revision, Timestamp, encoding::named::named};

/// The delay after the first failure. It doubles up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// A new worker shortens the interval by this factor, so that a restored cluster is likely to know it.
const AFTER_JOIN: u32 = 24;

/// The least time for which a backup may be late before it is reported as overdue.
const MIN_GRACE: Duration = Duration::from_secs(600);

/// A kind of destination for backups. A cluster has at most one of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    /// A directory on the machine of the leader.
    Directory,
    /// An S3 bucket.
    S3,
}

impl BackupKind {
    pub const ALL: [Self; 2] = [Self::Directory, Self::S3];
}

impl fmt::Display for BackupKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Directory => "directory",
            Self::S3 => "s3",
        })
    }
}

/// The backup settings that the leader follows, without their secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BackupPlan {
    /// The interval between backups.
    pub every: Duration,
    /// A checksum of the recipients.
    pub recipients: u32,
    /// The kind and location of each destination; empty if backups are off.
    pub targets: Vec<(BackupKind, String)>,
    /// The revision of the last request that the leader has seen.
    pub request: Revision,
}

named!(BackupPlan, omit & []);

/// A backup that was stored and verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BackupFile {
    /// When its state was read.
    pub at: Timestamp,
    /// The revision of that state.
    pub revision: Revision,
    /// The manager that wrote it.
    pub manager: ManagerId,
    /// Its path on that manager, or its URL.
    pub path: String,
    /// Its size.
    pub bytes: u64,
    /// The fingerprint of the CA that was signing.
    pub ca: [u8; 32],
    /// See [`BackupPlan::recipients`].
    pub recipients: u32,
    /// The number of lost blobs that it lacks.
    pub missing: u64,
    /// Why older backups could not be deleted.
    pub prune_error: Option<String>,
}

named!(BackupFile, omit & []);

/// A failed attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BackupFailure {
    /// When it failed.
    pub at: Timestamp,
    /// The revision that it was to save.
    pub revision: Revision,
    /// The manager that tried.
    pub manager: ManagerId,
    /// The error.
    pub reason: String,
}

named!(BackupFailure, omit & []);

/// A multipart upload that is neither completed nor aborted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupUpload {
    /// The name of the backup.
    pub name: String,
    /// The id that S3 gave the upload.
    pub id: String,
}

/// The leader's report on one destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupReport {
    /// An upload has begun. If it is interrupted, the next attempt aborts it.
    Uploading(BackupUpload),
    /// A backup was stored and verified.
    Saved(Box<BackupFile>),
    /// An attempt failed.
    Failed(BackupFailure),
}

/// The record of one destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BackupDestination {
    pub kind: BackupKind,
    pub location: String,
    /// When it was configured, or the cluster was restored.
    pub since: Timestamp,
    pub success: Option<BackupFile>,
    /// The last failure, even if a success followed.
    pub failure: Option<BackupFailure>,
    /// The number of failures since the last success.
    pub failures: u32,
    /// Backups up to this revision are not deleted, because they may have the only copy of a lost blob.
    pub protected: Revision,
    pub upload: Option<BackupUpload>,
}

named!(BackupDestination, omit & []);

impl BackupDestination {
    pub fn new(kind: BackupKind, location: String, since: Timestamp) -> Self {
        Self {
            kind,
            location,
            since,
            success: None,
            failure: None,
            failures: 0,
            protected: 0,
            upload: None,
        }
    }

    /// The revision that the last finished attempt was to save.
    pub fn attempted(&self) -> Revision {
        let saved = self.success.as_ref().map(|file| file.revision);
        let failed = self.failure.as_ref().map(|failure| failure.revision);
        saved.max(failed).unwrap_or(0)
    }

    /// The value of [`Self::protected`] once a backup of `revision` that lacks `missing` blobs has been stored.
    pub fn protected_after(&self, revision: Revision, missing: u64) -> Revision {
        match &self.success {
            _ if missing == 0 => 0,
            // The place may have backups from an earlier time in which it was configured.
            None => revision.saturating_sub(1),
            Some(last) if missing > last.missing => last.revision,
            Some(_) => self.protected,
        }
    }

    /// The last failure, unless a success followed.
    pub fn current_failure(&self) -> Option<&BackupFailure> {
        self.failure.as_ref().filter(|_| self.failures > 0)
    }

    /// The age of the last success or, without one, of the destination.
    pub fn age(&self, now: Timestamp) -> Duration {
        now.since(self.success.as_ref().map_or(self.since, |file| file.at))
    }
}

/// Everything that the cluster records about scheduled backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BackupRecords {
    pub plan: BackupPlan,
    /// The revision of the last `quorate backup now`.
    pub requested: Revision,
    /// The revision at which the last worker joined.
    pub joined: Revision,
    /// One for each target of the plan.
    pub destinations: Vec<BackupDestination>,
}

named!(BackupRecords, omit & []);

impl BackupRecords {
    pub fn destination(&self, kind: BackupKind) -> Option<&BackupDestination> {
        self.destinations.iter().find(|one| one.kind == kind)
    }

    /// Whether a destination needs an attempt now. `ca` is the fingerprint of the CA that signs.
    pub fn is_due(&self, destination: &BackupDestination, ca: [u8; 32], now: Timestamp) -> bool {
        let BackupPlan {
            every,
            recipients,
            request,
            ..
        } = self.plan;
        // A time in the future was recorded by a wrong clock, and must not suspend backups.
        let elapsed = |at: Timestamp| Duration::from_millis(now.0.abs_diff(at.0));
        if request > destination.attempted() {
            return true;
        }
        if let Some(failure) = destination.current_failure() {
            let delay = FIRST_RETRY_DELAY.saturating_mul(2u32.saturating_pow(destination.failures - 1));
            return elapsed(failure.at) >= delay.min(MAX_RETRY_DELAY).min(every);
        }
        destination.success.as_ref().is_none_or(|file| {
            let interval = if self.joined > file.revision {
                every / AFTER_JOIN
            } else {
                every
            };
            file.ca != ca || file.recipients != recipients || elapsed(file.at) >= interval
        })
    }

    /// Whether a whole interval has passed since a backup was due.
    pub fn is_overdue(&self, destination: &BackupDestination, now: Timestamp) -> bool {
        let every = self.plan.every;
        destination.age(now) > every.saturating_add(every.max(MIN_GRACE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;

    fn second(number: u64) -> Timestamp {
        Timestamp((1_000_000 + number) * 1000)
    }

    /// Daily backups, and a destination that saved revision 10 at second 0.
    fn saved() -> (BackupRecords, BackupDestination) {
        let mut records = BackupRecords::default();
        records.plan.every = Duration::from_secs(24 * HOUR);
        let mut destination = BackupDestination::new(BackupKind::S3, "s3://b".into(), second(0));
        destination.success = Some(BackupFile {
            at: second(0),
            revision: 10,
            ..BackupFile::default()
        });
        (records, destination)
    }

    fn first_due(records: &BackupRecords, destination: &BackupDestination) -> Option<u64> {
        (0..48 * HOUR).find(|at| records.is_due(destination, [0; 32], second(*at)))
    }

    #[test]
    fn requests_new_keys_and_new_workers_advance_the_next_backup() {
        let (records, destination) = saved();
        let due_after = |change: fn(&mut BackupRecords)| {
            let mut records = records.clone();
            change(&mut records);
            first_due(&records, &destination)
        };
        assert_eq!(due_after(|_| {}), Some(24 * HOUR));
        assert_eq!(due_after(|all| all.plan.request = 10), Some(24 * HOUR));
        assert_eq!(due_after(|all| all.plan.request = 11), Some(0));
        assert_eq!(due_after(|all| all.plan.recipients = 1), Some(0));
        assert_eq!(due_after(|all| all.joined = 11), Some(HOUR));
        assert!(records.is_due(&destination, [1; 32], second(0)));
        assert!(records.is_due(&destination, [0; 32], Timestamp(0)));
    }

    #[test]
    fn retries_back_off_to_an_hour() {
        let (mut records, mut destination) = saved();
        records.plan.request = 11;
        destination.failure = Some(BackupFailure {
            at: second(0),
            revision: 12,
            ..BackupFailure::default()
        });
        let delays = [1, 2, 3, 10, u32::MAX].map(|failures| {
            destination.failures = failures;
            first_due(&records, &destination)
        });
        assert_eq!(delays, [10, 20, 40, HOUR, HOUR].map(Some));
    }

    #[test]
    fn a_backup_is_overdue_after_two_intervals() {
        let (records, destination) = saved();
        let overdue = [48 * HOUR, 48 * HOUR + 1].map(|at| records.is_overdue(&destination, second(at)));
        assert_eq!(overdue, [false, true]);
    }
}
