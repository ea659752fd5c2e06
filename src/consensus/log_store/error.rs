//! Why a log cannot be opened, and what to do about it.

use super::row::RowError;
use std::io;
use std::path::{Path, PathBuf};

/// Why [`LogStore::open`](super::LogStore::open) refused.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory is in use.
    #[error("another manager is using this directory ({}): stop it first, or choose another data directory", .0.display())]
    Locked(PathBuf),
    /// The file system refused; the log itself may be fine.
    #[error("cannot use the log directory {}: check that it exists, is writable and has free space", .dir.display())]
    Io {
        /// The log's directory.
        dir: PathBuf,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
    /// What is on disk is damaged or incomplete. Going on could lose acknowledged entries or vote
    /// twice, so it is never attempted.
    #[error("the log in {} is damaged: if other managers have a quorum, replace this one \
             with a new manager; otherwise keep its data directory, and see docs/recovery.md", .dir.display())]
    Damaged {
        /// The log's directory.
        dir: PathBuf,
        /// What is wrong.
        #[source]
        source: Damage,
    },
    /// It is whole, and a newer program has written to it what this one does not know.
    #[error("the log in {} was written by a newer version of Quorate after the cluster was finalized at that \
     version: start this manager with that version; its data is intact", .dir.display())]
    Newer {
        /// The log's directory.
        dir: PathBuf,
        /// Where.
        #[source]
        source: RowError,
    },
    /// Its rows have a format or a key that this release does not write.
    #[error("the log in {} has an unknown format and may come from another release: keep it, and start this \
     manager with that release or see docs/upgrading.md", .dir.display())]
    Format {
        /// The log's directory.
        dir: PathBuf,
        /// Which row, and its format.
        #[source]
        source: RowError,
    },
}

impl OpenError {
    /// Of what is wrong with the log in a directory.
    pub(super) fn of(dir: &Path, error: LoadError) -> Self {
        let dir = dir.to_path_buf();
        match error {
            LoadError::Damage(Damage::Row(source @ RowError::Newer(_))) => Self::Newer { dir, source },
            LoadError::Damage(Damage::Row(source @ (RowError::Format(..) | RowError::UnknownKey(_)))) => {
                Self::Format { dir, source }
            }
            LoadError::Damage(source) => Self::Damaged { dir, source },
            LoadError::Io(source) => match source.get_ref().and_then(|why| why.downcast_ref::<RowError>()) {
                Some(RowError::Newer(row)) => Self::Newer {
                    dir,
                    source: RowError::Newer(row.clone()),
                },
                _ if source.kind() == io::ErrorKind::InvalidData => Self::Damaged {
                    dir,
                    source: Damage::Database(source.to_string()),
                },
                _ => Self::Io { dir, source },
            },
        }
    }
}

/// What is wrong with a log on disk.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    /// The database below could not read its own file.
    #[error("the Raft log's database cannot be recovered: {0}")]
    Database(String),
    /// A row fails its checksum or cannot be decoded.
    #[error(transparent)]
    Row(#[from] RowError),
    /// Files that must be there are not.
    #[error("{0} is missing")]
    MissingFile(&'static str),
    /// The watermark file cannot be read.
    #[error(
        "the watermark file, which records how much of the Raft log was synced to disk, cannot be read: {0}"
    )]
    Watermark(String),
    /// Entries are missing inside the log.
    #[error("Raft log entries {from} to {to} are missing")]
    Gap {
        /// The first missing index.
        from: u64,
        /// The last missing index.
        to: u64,
    },
    /// Two rows hold the same entry.
    #[error("Raft log entry {0} is stored twice")]
    Overlap(u64),
    /// An intact row is not the one that belongs here.
    #[error(
        "the entries starting at {0} do not follow from the previous entries: a row has reverted to an earlier write"
    )]
    Stale(u64),
    /// A part of a large entry is missing.
    #[error("a part of entry {0} is missing from the Raft log")]
    MissingPart(u64),
    /// The end of the log, which was durable, is gone.
    #[error(
        "the Raft log has lost entries: it ends at index {found:?}, but entries up to {durable} were synced to disk"
    )]
    LostTail {
        /// The last index that is still there.
        found: Option<u64>,
        /// The index that the watermark vouches for.
        durable: u64,
    },
    /// The entry at the watermark is another one than was made durable.
    #[error("Raft log entry {0} differs from the entry that was synced to disk")]
    ChangedEntry(u64),
    /// An older vote came back, so this node could vote twice in a term.
    #[error(
        "the saved vote (number {found}) is older than the vote that was synced to disk (number {durable})"
    )]
    LostVote {
        /// The number of the vote that is still there; 0 for none.
        found: u64,
        /// The number that the watermark vouches for.
        durable: u64,
    },
    /// Entries that were known to be committed are gone.
    #[error(
        "the Raft log has lost entries: it ends at index {last:?}, but entries up to {committed} were committed"
    )]
    LostCommitted {
        /// The last index that is still there.
        last: Option<u64>,
        /// The index that was saved as committed.
        committed: u64,
    },
}

/// Why the rows on a disk are not taken for a log.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// They are damaged or incomplete.
    #[error("the Raft log is damaged")]
    Damage(#[from] Damage),
    /// The disk failed to read or write.
    #[error("the disk failed to read or write the Raft log")]
    Io(#[from] io::Error),
}

impl From<RowError> for LoadError {
    fn from(error: RowError) -> Self {
        Self::Damage(Damage::Row(error))
    }
}

/// A damaged row met while running.
pub(super) fn corrupt(error: RowError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
