//! Stores Raft snapshots as files.
//!
//! A snapshot is written to a temporary file, synced, verified, and then committed with a rename.
//!
//! ```text
//! <dir>/snapshot-<log index, 20 digits>     the current snapshot
//! <dir>/<number>.tmp                        a snapshot that is being written or received, or is not committed yet
//! ```
//!
//! **Commit a snapshot only when the log is consistent with it.** A manager starts from the newest snapshot and the log
//! entries after it. The caller must first ensure, durably, that the local log has no conflicting entries in the range that
//! the snapshot covers. Otherwise a manager that crashes in between starts with two histories, which Raft treats as damage.
//!
//! **Crash safety.** After a crash before the rename, the next open removes the temporary file, and the previous snapshot
//! remains current. Between the rename and the directory sync, a power failure may undo the rename; the new snapshot has not
//! been reported yet, so no log entries were purged for it. After a crash between the sync and the removal of the older
//! snapshot, the next open removes that snapshot.
//!
//! Snapshots are ordered by log index, not by time: a locally built snapshot may finish after a newer one was received, and
//! must not replace it.
//!
//! All calls block. This module does not interpret the metadata or the payload.

pub(super) mod files;
pub(super) mod format;
#[cfg(test)]
mod tests;

pub use files::{Directory, Files, SnapshotData};
pub use format::{PayloadReader, RawReader, SnapshotFile};

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// So much of a file is written back before more is added. One sync of all of it would hold up the log's syncs on the
/// same disk for as long as it takes.
const PIECE: usize = 4 << 20;
/// After each piece the disk is left to others for as long as it took, but no longer than this.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
const PREFIX: &str = "snapshot-";
const TEMPORARY: &str = ".tmp";

/// Why a snapshot cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file system refused.
    #[error("cannot use the snapshot file {}: check that its directory is writable and has free space", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
    /// The newest snapshot here is damaged. The log behind it is purged, so the state is gone.
    #[error("the snapshot {} is damaged: if other managers have a quorum, replace this one \
             with a new manager; otherwise keep its data directory, and see docs/recovery.md", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: io::Error,
    },
    /// A received snapshot is not what the sender has. Nothing here changed; it can be sent again.
    #[error("the received snapshot is damaged or incomplete")]
    Received(#[source] io::Error),
    /// The newest snapshot here is intact, and in a format of another release.
    #[error("the snapshot {} was written by another release of Quorate: keep it, and start this manager with that release or see docs/upgrading.md", .path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// Its format.
        #[source]
        source: io::Error,
    },
}

/// The snapshots of one manager. Share it in an `Arc`.
#[derive(Debug)]
pub struct SnapshotStore {
    files: Arc<dyn Files>,
    /// For messages.
    dir: PathBuf,
    latest: Mutex<Option<SnapshotFile>>,
    next_temporary: AtomicU64,
}

impl SnapshotStore {
    /// Opens or creates the directory, removes what an interrupted write left, and checks the newest
    /// snapshot from its first byte to its last.
    ///
    /// # Errors
    /// `Damaged` if the newest snapshot is not whole; an older one is never taken for it.
    pub fn open(dir: &Path) -> Result<Self, SnapshotError> {
        let files = Directory::open(dir).map_err(|source| SnapshotError::Io {
            path: dir.to_path_buf(),
            source,
        })?;
        Self::open_in(Arc::new(files), dir)
    }

    /// As [`open`](Self::open), with any files; `dir` is what messages call them.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_in(files: Arc<dyn Files>, dir: &Path) -> Result<Self, SnapshotError> {
        let io = |source| SnapshotError::Io {
            path: dir.to_path_buf(),
            source,
        };
        for name in files.names().map_err(io)? {
            if name.ends_with(TEMPORARY) {
                files.remove(&name).map_err(io)?;
            }
        }
        let latest = match list(&*files).map_err(io)?.pop() {
            None => None,
            Some((index, name)) => Some(open_checked(&*files, dir, &name, index)?),
        };
        let store = Self {
            files,
            dir: dir.to_path_buf(),
            latest: Mutex::new(latest),
            next_temporary: AtomicU64::new(0),
        };
        store.prune().map_err(io)?;
        Ok(store)
    }

    /// The snapshot with the highest log index. The file stays readable through it even when it is
    /// removed meanwhile.
    pub fn latest(&self) -> Option<SnapshotFile> {
        self.lock().clone()
    }

    /// Writes a snapshot of the state at log index `index`, aside: it is durable and whole when this returns, and
    /// counts once it is [kept](Self::keep). `payload` may write in small pieces.
    ///
    /// # Errors
    /// `Io`, also for what `payload` returns. Nothing is left behind then.
    pub fn write(
        &self,
        index: u64,
        meta: &[u8],
        payload: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<SnapshotFile, SnapshotError> {
        let mut temporary = self.temporary()?;
        let written = format::write(
            BufWriter::with_capacity(1 << 18, &mut temporary),
            index,
            meta,
            payload,
        );
        written.map_err(|source| temporary.error(source))?;
        failpoint!("snapshot-written");
        let path = self.dir.join(&temporary.name);
        temporary.finish(|source| SnapshotError::Io { path, source })
    }

    /// Begins to receive a snapshot: append what [`SnapshotFile::raw_reader`] gave at the sender.
    ///
    /// # Errors
    /// `Io` if no file can be created.
    pub fn receive(&self) -> Result<Incoming, SnapshotError> {
        Ok(Incoming {
            temporary: self.temporary()?,
            bytes: 0,
        })
    }

    fn temporary(&self) -> Result<Temporary, SnapshotError> {
        let number = self.next_temporary.fetch_add(1, Ordering::Relaxed);
        let name = format!("{number}{TEMPORARY}");
        match self.files.create(&name) {
            Ok(file) => Ok(Temporary {
                files: Arc::clone(&self.files),
                dir: self.dir.clone(),
                name,
                file,
                unsynced: 0,
            }),
            Err(source) => Err(SnapshotError::Io {
                path: self.dir.join(name),
                source,
            }),
        }
    }

    /// Gives a snapshot that was written or received its name: from now on it is the latest, unless there is a newer
    /// one, also after a crash. The log must go with it; see above.
    ///
    /// # Errors
    /// `Io`.
    pub fn keep(&self, snapshot: &SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        let Some(temporary) = snapshot.aside() else {
            return Ok(snapshot.clone());
        };
        let name = format!("{PREFIX}{:020}", snapshot.index());
        let mut latest = self.lock();
        self.files
            .rename(&temporary.name, &name)
            .and_then(|()| self.files.sync())
            .map_err(|source| SnapshotError::Io {
                path: self.dir.join(&name),
                source,
            })?;
        let snapshot = snapshot.clone().kept();
        if latest
            .as_ref()
            .is_none_or(|latest| latest.index() <= snapshot.index())
        {
            *latest = Some(snapshot.clone());
        }
        if let Err(error) = self.prune() {
            // The new snapshot is safe; the old one goes at the next one or the next open.
            tracing::warn!(%error, "cannot remove old snapshots");
        }
        Ok(snapshot)
    }

    /// Called under the lock of `latest`, or before the store is shared.
    fn prune(&self) -> io::Result<()> {
        let mut snapshots = list(&*self.files)?;
        snapshots.pop();
        snapshots.iter().try_for_each(|(_, name)| self.files.remove(name))
    }

    fn lock(&self) -> MutexGuard<'_, Option<SnapshotFile>> {
        // Replaced as a whole, so a panic elsewhere cannot leave half of it.
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A snapshot that is being received; dropped without [`finish`](Self::finish), it leaves nothing.
#[derive(Debug)]
pub struct Incoming {
    temporary: Temporary,
    bytes: u64,
}

impl Incoming {
    /// Appends the next piece.
    ///
    /// # Errors
    /// `Io`, for example a full disk.
    pub fn append(&mut self, piece: &[u8]) -> Result<(), SnapshotError> {
        let written = self.temporary.write_all(piece);
        written.map_err(|source| self.temporary.error(source))?;
        self.bytes += piece.len() as u64;
        Ok(())
    }

    /// Bytes received so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Checks what was received and makes it durable, aside: it counts once it is [kept](SnapshotStore::keep).
    ///
    /// # Errors
    /// `Received` if it is not whole; `Io`.
    pub fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        failpoint!("snapshot-received");
        self.temporary.finish(SnapshotError::Received)
    }
}

/// A file that goes away unless it was renamed.
#[derive(Debug)]
struct Temporary {
    files: Arc<dyn Files>,
    dir: PathBuf,
    name: String,
    file: Arc<dyn SnapshotData>,
    /// Bytes that were not written back yet.
    unsynced: usize,
}

impl Temporary {
    fn error(&self, source: io::Error) -> SnapshotError {
        SnapshotError::Io {
            path: self.dir.join(&self.name),
            source,
        }
    }

    /// Syncs what is there, and leaves the disk to others then.
    fn write_back(&self) -> io::Result<()> {
        planted!(SnapshotNotSynced => return Ok(()););
        let began = Instant::now();
        self.file.sync()?;
        std::thread::sleep(began.elapsed().min(LONGEST_PAUSE));
        Ok(())
    }

    /// Syncs the complete file and reads it back: it is about to replace a part of the log.
    fn finish(
        self,
        not_whole: impl FnOnce(io::Error) -> SnapshotError,
    ) -> Result<SnapshotFile, SnapshotError> {
        if !planted!(SnapshotNotSynced) {
            self.file.sync().map_err(|source| self.error(source))?;
        }
        let snapshot = SnapshotFile::check(Arc::clone(&self.file)).map_err(not_whole)?;
        Ok(snapshot.set_aside(self))
    }
}

impl Write for Temporary {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Less than a piece is unsynced, always.
        let piece = &bytes[..bytes.len().min(PIECE - self.unsynced)];
        self.file.append(piece)?;
        self.unsynced += piece.len();
        if self.unsynced == PIECE {
            self.unsynced = 0;
            self.write_back()?;
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // Fails after the rename, as it should; a leftover goes at the next open.
        let _ = self.files.remove(&self.name);
    }
}

/// The snapshots among the files, oldest first.
fn list(files: &dyn Files) -> io::Result<Vec<(u64, String)>> {
    let index = |name: &String| name.strip_prefix(PREFIX).and_then(|index| index.parse().ok());
    let names = files.names()?.into_iter();
    let mut snapshots: Vec<_> = names
        .filter_map(|name| index(&name).map(|index| (index, name)))
        .collect();
    snapshots.sort();
    Ok(snapshots)
}

fn open_checked(
    files: &dyn Files,
    dir: &Path,
    name: &str,
    index: u64,
) -> Result<SnapshotFile, SnapshotError> {
    let file = files.open(name).map_err(|source| SnapshotError::Io {
        path: dir.join(name),
        source,
    })?;
    let damaged = |source| SnapshotError::Damaged {
        path: dir.join(name),
        source,
    };
    let snapshot = SnapshotFile::check(file).map_err(|source| {
        if source
            .get_ref()
            .is_some_and(|why| why.is::<format::OtherFormat>())
        {
            let path = dir.join(name);
            return SnapshotError::Format { path, source };
        }
        damaged(source)
    })?;
    if snapshot.index() != index {
        return Err(damaged(io::Error::new(
            io::ErrorKind::InvalidData,
            "the snapshot's log index does not match its file name",
        )));
    }
    Ok(snapshot)
}
