//! Makes small writes durable through the [journal](super::journal), and leaves sled to flush in large batches.
//!
//! Each flush of sled wakes all its threads and waits for the disk twice. So changes are staged in memory, and a sync writes the
//! new ones as one journal record. Sled gets them later, in batches and without a flush. Changes that are too large for a record,
//! or that find the journal full, go to sled directly, and the next sync flushes it. A [tick](LogDisk::tick) journals the changes that
//! are still unsynced, so that the journal stays in use however rare the writes are.
//!
//! Sled stores the journal's current generation. It gets a new one before any change that bypasses the journal, and the journal
//! is overwritten only after sled was synced with it. A crash leaves sled with a prefix of its calls, so there are two cases:
//!
//! - Sled has the old generation. It then has no change that is not in the journal, and replaying the journal completes it.
//! - Sled has the new generation. It then has every change of the journal, and none is replayed.
//!
//! A clean close retires the journal: sled gets all changes, and then the generation is removed. Without a generation the file is
//! not read, also by older releases, so it may be missing or damaged. It is created again only after the opened log was synced.

use std::{
    io, mem,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{
    Change, LogDisk, SledDisk,
    journal::{self, Journal, Replay},
};
use crate::log_store::{Damage, LoadError, OpenError};

/// The most bytes that one sync writes to the journal. For more, writing them twice costs more than a flush of sled.
pub(super) const MAX_RECORD: usize = 64 << 10;

/// Sled gets the journaled changes once they have so many bytes.
const WRITE_BEHIND: usize = 32 << 10;

/// A [`SledDisk`] with a journal.
#[derive(Debug)]
pub(in crate::log_store) struct JournaledDisk {
    sled: SledDisk,
    dir: PathBuf,
    /// Whether the next sync creates the journal, if there is none. That is tried only once.
    is_wanted: AtomicBool,
    /// Only the writing thread locks this, so readers never wait for a sync.
    journal: Mutex<Option<Journal>>,
    /// `None` while changes go to sled directly.
    staged: Mutex<Option<Staged>>,
}

/// The changes that sled does not have yet.
#[derive(Debug, Default)]
struct Staged {
    journaled: Batches,
    unsynced: Batches,
}

/// Atomic batches in order, and their encoded size.
#[derive(Debug, Default)]
struct Batches {
    all: Vec<Vec<Change>>,
    bytes: usize,
}

impl Batches {
    fn move_to(&mut self, sled: &SledDisk) -> io::Result<()> {
        mem::take(self)
            .all
            .into_iter()
            .try_for_each(|batch| sled.apply(batch))
    }
}

impl JournaledDisk {
    /// Opens or creates the log's files in `dir`, and replays the journal.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        let sled = SledDisk::open(dir)?;
        let journal = replay(&sled, dir).map_err(|error| OpenError::of(dir, error))?;
        Ok(Self {
            sled,
            dir: dir.to_owned(),
            is_wanted: AtomicBool::new(true),
            journal: Mutex::new(journal),
            staged: Mutex::new(None),
        })
    }

    /// Stops staging until the next sync, and hands the staged changes to sled.
    fn bypass(&self, journal: &mut Journal) -> io::Result<()> {
        let mut staged = lock(&self.staged);
        let Some(Staged {
            mut journaled,
            mut unsynced,
        }) = staged.take()
        else {
            return Ok(());
        };
        journaled.move_to(&self.sled)?;
        self.sled.set_generation(&journal.restart())?;
        unsynced.move_to(&self.sled)
    }

    /// Writes the unsynced changes as one record. They stay readable meanwhile.
    fn sync_journal(&self, journal: &mut Journal) -> io::Result<()> {
        let record = match &mut *lock(&self.staged) {
            Some(Staged { journaled, unsynced }) if unsynced.bytes > 0 => {
                let Batches { all, bytes } = mem::take(unsynced);
                let record = journal.encode(all.iter().flatten(), bytes);
                journaled.all.extend(all);
                journaled.bytes += bytes;
                record
            }
            _ => return Ok(()),
        };
        journal.append(&record)
    }

    /// Hands the journaled changes to sled if they have at least so many bytes.
    fn write_behind(&self, bytes: usize) -> io::Result<()> {
        match &mut *lock(&self.staged) {
            Some(Staged { journaled, .. }) if journaled.bytes >= bytes => journaled.move_to(&self.sled),
            _ => Ok(()),
        }
    }

    /// A manager can work without a journal, so a full disk is no error here.
    fn create_journal(&self) -> io::Result<Option<Journal>> {
        match Journal::create(&self.dir) {
            Ok(mut journal) => self
                .sled
                .set_generation(&journal.restart())
                .map(|()| Some(journal)),
            Err(error) => {
                tracing::warn!(%error, "cannot create the Raft log's journal; writes are slower until this manager restarts");
                Ok(None)
            }
        }
    }
}

impl Drop for JournaledDisk {
    /// Hands the journaled changes to sled, so that an older release reports that it is too old, instead of reporting damage.
    fn drop(&mut self) {
        // After an error the journal still has them.
        let _ = self.write_behind(0);
    }
}

fn replay(sled: &SledDisk, dir: &Path) -> Result<Option<Journal>, LoadError> {
    let Some(generation) = sled.generation()? else {
        return Ok(None);
    };
    let (mut journal, Replay { changes, dropped_at }) =
        Journal::open(dir, &generation).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Damage::MissingFile("the journal file").into(),
            io::ErrorKind::UnexpectedEof => Damage::MissingFile("the end of the journal file").into(),
            _ => LoadError::Io(error),
        })?;
    if let Some(offset) = dropped_at {
        tracing::warn!(
            offset,
            "dropped the incomplete last record of the Raft log's journal; this is normal after a power cut, but otherwise \
             the disk may have damaged an acknowledged write"
        );
    }
    changes
        .into_iter()
        .try_for_each(|change| sled.apply(vec![change]))?;
    sled.set_generation(&journal.restart())?;
    Ok(Some(journal))
}

/// After a panic the log has failed, and is not written again.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LogDisk for JournaledDisk {
    fn scan(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> io::Result<()> {
        if let Some(journal) = &mut *lock(&self.journal) {
            self.bypass(journal)?;
        }
        self.sled.scan(visit)
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if let Some(Staged { journaled, unsynced }) = &*lock(&self.staged)
            && let Some(change) = journaled
                .all
                .iter()
                .chain(&unsynced.all)
                .flatten()
                .rfind(|one| one.key() == key)
        {
            return Ok(change.row().map(<[u8]>::to_vec));
        }
        self.sled.get(key)
    }

    fn put(&self, key: &[u8], row: &[u8]) -> io::Result<()> {
        // Saves a copy of each large row.
        if lock(&self.staged).is_none() {
            return self.sled.put(key, row);
        }
        self.apply(vec![Change::Put(key.to_vec(), row.to_vec())])
    }

    fn remove(&self, key: &[u8]) -> io::Result<()> {
        self.apply(vec![Change::Remove(key.to_vec())])
    }

    fn apply(&self, changes: Vec<Change>) -> io::Result<()> {
        if let Some(journal) = &mut *lock(&self.journal) {
            if let Some(Staged { unsynced, .. }) = &mut *lock(&self.staged) {
                unsynced.bytes += changes.iter().map(journal::encoded_size).sum::<usize>();
                if unsynced.bytes <= MAX_RECORD && journal.has_room(unsynced.bytes) {
                    unsynced.all.push(changes);
                    return Ok(());
                }
            }
            self.bypass(journal)?;
        }
        self.sled.apply(changes)
    }

    fn sync(&self) -> io::Result<()> {
        planted!(SkipFlush => return Ok(()););
        let mut journal = lock(&self.journal);
        if let Some(journal) = &mut *journal
            && lock(&self.staged).is_some()
        {
            return self.sync_journal(journal);
        }
        if journal.is_none() && self.is_wanted.swap(false, Ordering::Relaxed) {
            *journal = self.create_journal()?;
        }
        self.sled.sync()?;
        *lock(&self.staged) = journal.as_ref().map(|_| Staged::default());
        Ok(())
    }

    fn catch_up(&self) -> io::Result<()> {
        self.write_behind(WRITE_BEHIND)
    }

    fn read_mark(&self) -> io::Result<Vec<u8>> {
        self.sled.read_mark()
    }

    fn write_mark(&self, mark: &[u8]) -> io::Result<()> {
        self.sled.write_mark(mark)
    }

    fn tick(&self) -> io::Result<()> {
        self.sled.tick()?;
        if let Some(journal) = &mut *lock(&self.journal) {
            self.sync_journal(journal)?;
        }
        self.write_behind(0)
    }

    fn retire_journal(&self) -> io::Result<()> {
        let Some(mut journal) = lock(&self.journal).take() else {
            return Ok(());
        };
        // The file stays as it is: until the sync returns, a crash can leave sled with the generation that needs it.
        self.bypass(&mut journal)?;
        self.sled.clear_generation()?;
        self.sled.sync()
    }
}
