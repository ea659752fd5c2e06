//! What the log needs of a disk.
//!
//! The log's rules (what is written in which order, when it is durable, when it is acknowledged) live
//! in [`Writer`](super::Writer) and know only this trait. The real disk is a [`SledDisk`] with
//! a journal in front; a simulation can put an in-memory disk behind it that loses what was not synced.

mod journal;
mod journaled_disk;
pub(super) mod sled_disk;
#[cfg(test)]
mod tests;

use std::io;

pub(super) use self::journaled_disk::JournaledDisk;
pub use self::sled_disk::SledDisk;

/// One change of an atomic batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Insert or replace a row: key, bytes.
    Put(Vec<u8>, Vec<u8>),
    /// Remove a row by its key.
    Remove(Vec<u8>),
}

impl Change {
    pub(super) fn key(&self) -> &[u8] {
        match self {
            Self::Put(key, _) | Self::Remove(key) => key,
        }
    }

    /// The new row; `None` for a removal.
    pub(super) fn row(&self) -> Option<&[u8]> {
        match self {
            Self::Put(_, row) => Some(row),
            Self::Remove(_) => None,
        }
    }
}

/// Rows in key order, and one small record beside them.
///
/// Calls may block. `put`, `remove`, `apply`, `sync` and `write_mark` come from one thread; `get`
/// may come from any. **Order**: after a power cut the rows are as if some prefix of the calls
/// before had been made, at least up to the last `sync` that returned. After the first error of any
/// call none of them is used again.
pub trait LogDisk: Send + Sync + 'static {
    /// Shows every row in key order, until `visit` returns false.
    fn scan(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> io::Result<()>;

    /// One row.
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Inserts or replaces a row; readable at once, durable after the next `sync`.
    fn put(&self, key: &[u8], row: &[u8]) -> io::Result<()>;

    /// Removes a row; durable after the next `sync`.
    fn remove(&self, key: &[u8]) -> io::Result<()>;

    /// Makes all changes or, after a crash, none; durable after the next `sync`.
    fn apply(&self, changes: Vec<Change>) -> io::Result<()>;

    /// Makes everything before it durable.
    fn sync(&self) -> io::Result<()>;

    /// Called after a turn's writes are acknowledged. It does the work that a `sync` has put off.
    fn catch_up(&self) -> io::Result<()> {
        Ok(())
    }

    /// The record beside the rows; empty if it was never written.
    fn read_mark(&self) -> io::Result<Vec<u8>>;

    /// Replaces the record: durable when it returns, and never lost or mixed up by a crash (then
    /// the one before is still there). At most [`MAX_MARK`] bytes.
    fn write_mark(&self, mark: &[u8]) -> io::Result<()>;

    /// Called about once a second. The disk starts to write the changes that it holds in memory, so that those which no `sync`
    /// follows, such as removals, take effect too. It returns an error if such a background write has failed.
    fn tick(&self) -> io::Result<()> {
        Ok(())
    }

    /// Called last, when the log is closed without an error. The disk then makes its rows independent of any journal.
    fn retire_journal(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Most bytes in the record beside the rows.
pub const MAX_MARK: usize = 2048;
