//! The directories and S3 buckets that store encrypted backups. It needs no running cluster, so the command line uses it too.
//!
//! - A backup gets its final name only when it is complete. It counts as saved once it has been read back and its checksum
//!   matches. Managers have no key that decrypts it, so its contents are checked before encryption.
//! - S3 credentials come from the settings, or for a restore from the environment. No metadata service is asked.
//!
//! `security::backup` defines the file format.

pub mod directory;
mod encrypt;
mod names;
mod s3;
mod source;

use std::{io, path::PathBuf};

use bytes::Bytes;
use tokio::sync::mpsc;

pub(crate) use self::s3::S3Error;
pub use self::{
    encrypt::Written, names::BackupName, names::Retention, s3::Bucket, s3::S3Access, source::Source,
    source::SourceError,
};
use crate::security::backup::BackupError;

/// The unencrypted content of a backup.
pub trait Content: Send {
    /// Its approximate size.
    fn bytes(&self) -> u64;

    /// Starts the stream. An error ends it with `Piece::Failed`, and dropping the receiver cancels it.
    fn stream(self) -> mpsc::Receiver<Bytes>;
}

/// Why a scheduled backup failed.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("cannot write to {}{}", .0.display(), advice(.1))]
    Directory(PathBuf, #[source] io::Error),
    #[error(
        "{} has {} MiB free, and a backup with its reserve needs {} MiB: free up space, or change `backups.dir`",
        dir.display(), free >> 20, needed >> 20
    )]
    NoRoom { dir: PathBuf, free: u64, needed: u64 },
    #[error("the stored backup differs from the data that was written: check the storage")]
    Mismatch,
    #[error(
        "backups are suspended, because this cluster was restored: {}",
        crate::model::TO_RESUME
    )]
    Suspended,
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => " (under systemd, the unit must list it in ReadWritePaths=)",
        _ => "",
    }
}
