//! Tells in a few system calls that a directory still equals its latest save, so that output which follows no write needs no cut.
//!
//! A cut inspects the processes, which takes far longer. That can be skipped, because every write since the last cut leaves one of
//! two traces:
//!
//! - It raises an inotify event.
//! - It goes through a mapping or a ring, and changes the file's time. The cut has made sure that no mapped page was left writable.
//!   Such a write needs a descriptor, so either the cut has found the file open or mapped, or inotify has reported its `open`.
//!
//! An SQLite write-ahead log is never mapped, so its events are enough.
//!
//! In any doubt the answer is no, and the output waits for a cut.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::{Tracker, Urgency, scan::Scanner};
use crate::{
    files::{
        changes::{
            file_system::FileSystems,
            recent::{Activity, MAX_NAMES, Name, Recent},
            tick::Tick,
            usage::Usage,
            watch::{Directories, Observer},
        },
        kept::scope::Scope,
        sync::Witness,
    },
    save_format::Entry,
};

/// Processes that keep running are inspected at least this often.
const INSPECT_EVERY: Duration = Duration::from_secs(60);

/// The results of one cut's inspections.
pub(super) struct Findings {
    /// From before the first inspection.
    began: Tick,
    watches: u64,
    /// The files that were open for writing, or mapped.
    writable: BTreeSet<u64>,
}

impl Findings {
    pub(super) fn new(scanner: &Scanner) -> Self {
        Self {
            began: Tick::now(),
            watches: scanner.watch.added(),
            writable: BTreeSet::new(),
        }
    }

    pub(super) fn add(&mut self, usage: &Usage) {
        self.writable.extend(usage.open.iter().chain(usage.mapped.keys()));
    }
}

/// A cut, and what must be checked to know that the directory has not changed since.
#[derive(Clone)]
pub(in crate::files) struct Baseline {
    began: Tick,
    /// The cut has all events that were read before this.
    taken: Instant,
    writable: Vec<PathBuf>,
    pub wals: Vec<Arc<Path>>,
    /// The files whose times say nothing: those logs, and their indexes, which are not saved.
    unstamped: BTreeSet<PathBuf>,
    directories: Directories,
}

/// The part of a tracker that other tasks can use during a cut.
pub(super) struct Lookout {
    root: PathBuf,
    scope: Arc<Scope>,
    file_systems: FileSystems,
    observer: Observer,
    /// It is locked while events are read, because a new baseline drops those that only the old one needs.
    saved: Mutex<Option<Arc<Baseline>>>,
    /// The watches after the last attempt, unless that has found a file which can change without events.
    watched: Mutex<Option<Directories>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn path_of(directories: &Directories, (dir, name): &Name) -> Option<PathBuf> {
    Some(directories.get(dir)?.join(name))
}

/// The path of the index that belongs to an SQLite write-ahead log.
fn index_of(wal: &Path) -> PathBuf {
    let path = wal.as_os_str().as_bytes();
    let database = path.strip_suffix(b"-wal").unwrap_or(path);
    OsString::from_vec([database, b"-shm"].concat()).into()
}

impl Lookout {
    pub(super) fn new(scanner: &Scanner, file_systems: FileSystems) -> Self {
        Self {
            root: scanner.root.clone(),
            scope: scanner.scope.clone(),
            file_systems,
            observer: scanner.watch.observer(),
            saved: Mutex::default(),
            watched: Mutex::default(),
        }
    }

    /// Whether an event shows a change that output has to wait for, other than a write to `except`.
    ///
    /// With `except`, writes to logs count too, because the save of that file must have those that came before it.
    fn has_change(
        &self,
        recent: &Recent,
        directories: &Directories,
        since: Instant,
        except: Option<&Path>,
    ) -> bool {
        let is_change = |(name, activity): (&Name, &Activity)| {
            let is_replaced = activity.is_replaced_since(since);
            let is_harmless = |path: PathBuf| {
                let is_exempt = || except.map_or_else(|| self.scope.is_log(&path), |one| one == path);
                self.scope.ignores(&path) || !is_replaced && is_exempt()
            };
            (is_replaced || activity.is_written_since(since))
                && !path_of(directories, name).is_some_and(is_harmless)
        };
        recent.forgotten.is_replaced_since(since) || recent.names.iter().any(is_change)
    }

    /// The files that have been opened since a baseline, unless anything else has happened.
    fn opened(&self, recent: &Recent, baseline: &Baseline, except: Option<&Path>) -> Option<Vec<PathBuf>> {
        let is_opened =
            |activity: &Activity| activity.is_opened_since(baseline.began.at) && !planted!(OpenMissed);
        if is_opened(&recent.forgotten)
            || self.has_change(recent, &baseline.directories, baseline.taken, except)
        {
            return None;
        }
        let names = recent.names.iter().filter(|(_, activity)| is_opened(activity));
        // A directory that the baseline lacks was deleted before it.
        Some(
            names
                .filter_map(|(name, _)| path_of(&baseline.directories, name))
                .collect(),
        )
    }

    /// Whether the files that could be written without an event have kept their times.
    fn are_untouched(&self, baseline: &Baseline, opened: &[PathBuf]) -> bool {
        let is_older = |file: &Path| self.is_older(file, &baseline.began);
        baseline.writable.iter().all(|file| is_older(file))
            && opened.iter().all(|path| {
                self.scope.ignores(path)
                    || self.scope.is_log(path)
                    || baseline.unstamped.contains(path)
                    || is_older(&self.scope.absolute(&self.root, path))
            })
    }

    fn is_older(&self, file: &Path, than: &Tick) -> bool {
        let wanted = StatxFlags::CTIME | StatxFlags::DIOALIGN;
        statx(
            CWD,
            file,
            AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT,
            wanted,
        )
        .is_ok_and(|found| {
            let changed = Duration::new(found.stx_ctime.tv_sec.cast_unsigned(), found.stx_ctime.tv_nsec);
            self.file_systems.stamps_mapped_writes(&found) && than.follows(changed)
        })
    }
}

impl Witness for Lookout {
    fn is_saved(&self) -> bool {
        let found = lock(&self.saved).as_ref().and_then(|baseline| {
            let opened = self
                .observer
                .with_recent(|recent| self.opened(recent, baseline, None))??;
            Some((baseline.clone(), opened))
        });
        let Some((baseline, opened)) = found else {
            return false;
        };
        self.are_untouched(&baseline, &opened)
    }

    fn is_unchanged_since(&self, since: Instant) -> bool {
        let watched = lock(&self.watched).clone();
        watched.is_some_and(|directories| {
            self.observer
                .with_recent(|recent| self.has_change(recent, &directories, since, None))
                == Some(false)
        })
    }
}

impl Tracker {
    /// The baseline of the cut that has just been taken, if every later write will leave a trace.
    pub(super) fn take_baseline(&self) -> Option<Arc<Baseline>> {
        let scanner = &self.scanner;
        let is_directory =
            |(name, _)| matches!(scanner.draft.tree().get(name), Some(Entry::Directory { .. }));
        // A routine cut may not be true of one moment.
        let is_conclusive = self.urgency != Urgency::Routine
            && !self.has_silent_files
            && self.rereads.is_empty()
            // The last scan may have found a file that had no name during the last inspection.
            && self.usage.mapped.keys().all(|inode| scanner.is_clean(*inode))
            && self.usage.silent.iter().all(|inode| scanner.names_of(*inode).is_empty())
            // A file may have been opened after the inspection, and before its directory was watched.
            && scanner.watch.added() == self.findings.watches
            && scanner.watch.is_complete()
            && scanner.scope.places().all(is_directory);
        if !is_conclusive {
            return None;
        }
        let names = self
            .findings
            .writable
            .iter()
            .flat_map(|inode| scanner.names_of(*inode));
        let unmapped = scanner
            .wals()
            .filter(|(_, inode)| !self.usage.mapped.contains_key(inode));
        let wals = Vec::from_iter(unmapped.map(|(path, _)| path.clone()).take(MAX_NAMES));
        let indexes = wals.iter().map(|wal| index_of(wal));
        let unsaved = indexes.filter(|index| scanner.draft.tree().get(index).is_none());
        let unstamped = BTreeSet::from_iter(unsaved.chain(wals.iter().map(|wal| wal.to_path_buf())));
        let names = names.filter(|path| !scanner.scope.is_log(path) && !unstamped.contains(&**path));
        let baseline = Baseline {
            began: self.findings.began,
            taken: self.lookout.observer.with_recent(|recent| recent.taken)??,
            writable: names
                .map(|path| scanner.scope.absolute(&scanner.root, &path))
                .collect(),
            wals,
            unstamped,
            directories: scanner.watch.directories(),
        };
        (baseline.writable.len() <= MAX_NAMES).then(|| Arc::new(baseline))
    }

    /// The baseline of the latest save, unless the processes are due for an inspection.
    pub(in crate::files) fn recent_baseline(&self) -> Option<Arc<Baseline>> {
        let saved = lock(&self.lookout.saved).clone();
        saved.filter(|baseline| baseline.began.at.elapsed() < INSPECT_EVERY)
    }

    /// The baseline after `wal` was read following the last drain, if nothing else has changed since `previous`.
    pub(in crate::files) fn extend_baseline(&self, previous: &Baseline, wal: &Path) -> Option<Arc<Baseline>> {
        let look = |recent: &mut Recent| self.lookout.opened(recent, previous, Some(wal)).zip(recent.taken);
        let (opened, taken) = self.lookout.observer.with_recent(look)??;
        let is_alone = self.lookout.are_untouched(previous, &opened) || planted!(FilesBehindWal);
        // Later commits have events from after `taken`, so output still waits for those.
        is_alone.then(|| {
            Arc::new(Baseline {
                taken,
                ..previous.clone()
            })
        })
    }

    /// Whether processes that have run need no inspection, because the latest save still has all of their writes.
    pub(super) fn is_known_unchanged(&self) -> bool {
        // The lookout ignores logs, which may be written through a mapping.
        let is_log = |inode: &u64| {
            self.scanner
                .names_of(*inode)
                .iter()
                .any(|path| self.scanner.scope.is_log(path))
        };
        self.recent_baseline().is_some() && !self.usage.mapped.keys().any(is_log) && self.lookout.is_saved()
    }

    /// Lets output rely on the last cut, which the latest save must equal.
    pub(super) fn publish_baseline(&self) {
        let mut saved = lock(&self.lookout.saved);
        saved.clone_from(&self.baseline);
        if let Some(baseline) = &*saved {
            let prune = |recent: &mut Recent| recent.prune(baseline.taken, baseline.began.at);
            self.lookout.observer.with_recent(prune);
        }
    }

    pub(super) fn publish_watches(&self) {
        *lock(&self.lookout.watched) = (!self.has_silent_files).then(|| self.scanner.watch.directories());
    }
}
