//! Tells in a few system calls that a directory still equals its latest save, so that output which follows no write needs no cut.
//!
//! A cut inspects the processes, which takes far longer. That can be skipped, because every write since the last cut leaves one of
//! two traces:
//!
//! - It raises an inotify event.
//! - It goes through a mapping or a ring, and changes the file's time. The cut has made sure that no mapped page was left writable.
//!   Such a write needs a descriptor, so either the cut has found the file open or mapped, or inotify has reported its `open`.
//!
//! In any doubt the answer is no, and the output waits for a cut.

use std::{
    collections::BTreeSet,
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
pub(super) struct Baseline {
    began: Tick,
    /// The cut has all events that were read before this.
    taken: Instant,
    writable: Vec<PathBuf>,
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

    /// Whether an event shows a change that output has to wait for.
    fn has_change(&self, recent: &Recent, directories: &Directories, since: Instant) -> bool {
        let is_change = |(name, activity): (&Name, &Activity)| {
            let is_replaced = activity.is_replaced_since(since);
            let is_harmless =
                |path: PathBuf| self.scope.ignores(&path) || !is_replaced && self.scope.is_log(&path);
            (is_replaced || activity.is_written_since(since))
                && !path_of(directories, name).is_some_and(is_harmless)
        };
        recent.forgotten.is_replaced_since(since) || recent.names.iter().any(is_change)
    }

    /// The files that have been opened since a baseline, unless anything else has happened.
    fn opened(&self, recent: &Recent, baseline: &Baseline) -> Option<Vec<PathBuf>> {
        let is_opened =
            |activity: &Activity| activity.is_opened_since(baseline.began.at) && !planted!(OpenMissed);
        if is_opened(&recent.forgotten) || self.has_change(recent, &baseline.directories, baseline.taken) {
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
                .with_recent(|recent| self.opened(recent, baseline))??;
            Some((baseline.clone(), opened))
        });
        let Some((baseline, opened)) = found else {
            return false;
        };
        let is_older = |file: &Path| self.is_older(file, &baseline.began);
        baseline.writable.iter().all(|file| is_older(file))
            && opened.iter().all(|path| {
                self.scope.ignores(path)
                    || self.scope.is_log(path)
                    || is_older(&self.scope.absolute(&self.root, path))
            })
    }

    fn is_unchanged_since(&self, since: Instant) -> bool {
        let watched = lock(&self.watched).clone();
        watched.is_some_and(|directories| {
            self.observer
                .with_recent(|recent| self.has_change(recent, &directories, since))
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
            && !scanner.is_dirty()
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
        let names = names.filter(|path| !scanner.scope.is_log(path));
        let baseline = Baseline {
            began: self.findings.began,
            taken: self.lookout.observer.with_recent(|recent| recent.taken)??,
            writable: names
                .map(|path| scanner.scope.absolute(&scanner.root, &path))
                .collect(),
            directories: scanner.watch.directories(),
        };
        (baseline.writable.len() <= MAX_NAMES).then(|| Arc::new(baseline))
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
        self.findings.began.at.elapsed() < INSPECT_EVERY
            && !self.usage.mapped.keys().any(is_log)
            && self.lookout.is_saved()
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
