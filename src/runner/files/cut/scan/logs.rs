//! Lets scans skip the writes to `files.logs`, so that those alone delay no output and cause no pause.
//!
//! A cut in which any other file has changed reads the logs too. A file that only looks like a log may be a store's journal, which
//! must not be older than that store's data.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::Path,
    sync::Arc,
};

use rustix::fs::FileType;

use super::{ScanError, Scanner};
use crate::files::{
    changes::{Check, usage::Usage},
    kept::logs::LogUse,
};

#[derive(Default)]
pub(super) struct Logs {
    deferred: BTreeMap<Arc<Path>, Check>,
    is_deferring: bool,
    /// The files with a log's name that were written since the last inspection, and whose use is not known yet.
    candidates: BTreeSet<Arc<Path>>,
    /// The files that the last inspection found open for writing.
    open: BTreeSet<u64>,
}

impl Scanner {
    /// Notes an event of a path, so that the next inspection can tell whether it is a log.
    pub(crate) fn note_possible_log(&mut self, path: &Arc<Path>) {
        let uses = self.scope.log_uses.as_ref();
        if uses.is_some_and(|uses| self.scope.has_log_name(path) && uses.get(path).is_none()) {
            self.logs.candidates.insert(path.clone());
        }
    }

    /// Decides from a new inspection which files are logs.
    ///
    /// Only the events from before the inspection count. After a later one, the program may have a descriptor that `usage` lacks.
    pub(crate) fn classify_logs(&mut self, usage: &Usage) {
        let scope = self.scope.clone();
        let Some(uses) = &scope.log_uses else { return };
        self.logs.open.clone_from(&usage.open);
        for path in mem::take(&mut self.logs.candidates) {
            // The file may not have been read yet, and then has no known inode.
            if let Some((FileType::RegularFile, stat)) = self.stat_of(&path) {
                if usage.read_back.contains(&stat.st_ino) {
                    uses.set(&path, LogUse::Data);
                } else if !usage.is_unknown && uses.get(&path).is_none() {
                    uses.set(&path, LogUse::Log);
                }
            }
        }
        let names = Vec::from_iter(usage.read_back.iter().flat_map(|inode| self.names_of(*inode)));
        for path in names.into_iter().filter(|path| scope.has_log_name(path)) {
            uses.set(&path, LogUse::Data);
            if let Some(check) = self.logs.deferred.remove(&path) {
                self.mark(path, check);
            }
        }
    }

    /// Notes that earlier content of a file has changed. An inspection misses a program that opens its data only for each write.
    ///
    /// A real log is emptied too, as by `> app.log` or a rotation, but it then stays open.
    pub(super) fn note_overwrite(&self, path: &Path, inode: u64) {
        if let Some(uses) = &self.scope.log_uses
            && !self.logs.open.contains(&inode)
        {
            uses.set(path, LogUse::Data);
        }
    }

    /// Decides whether scans skip logs. If not, the next one reads those that were skipped.
    pub(crate) fn defer_logs(&mut self, is_deferring: bool) {
        self.logs.is_deferring = is_deferring;
        if !is_deferring {
            for (path, check) in mem::take(&mut self.logs.deferred) {
                self.mark(path, check);
            }
        }
    }

    /// Stops skipping logs if the draft has another change. Returns the number of bytes that it has read.
    pub(crate) fn catch_up_with_logs(&mut self) -> Result<u64, ScanError> {
        if !self.logs.is_deferring || self.draft.changed().all(|path| self.scope.is_log(path)) {
            return Ok(0);
        }
        let is_behind = self.has_deferred_logs();
        self.defer_logs(false);
        if is_behind { self.scan() } else { Ok(0) }
    }

    pub(crate) fn has_deferred_logs(&self) -> bool {
        !self.logs.deferred.is_empty()
    }

    /// Leaves a path for a later scan if it is still the log that was last read, and returns whether it is.
    pub(super) fn defer_log(&mut self, path: &Arc<Path>, check: Check) -> bool {
        let is_same_file =
            |inode| matches!(self.stat_of(path), Some((FileType::RegularFile, now)) if now.st_ino == inode);
        let is_log = self.logs.is_deferring
            && self.scope.is_log(path)
            && self
                .seen
                .get(path)
                .is_some_and(|seen| is_same_file(seen.stamp.inode));
        if is_log {
            check.raise(self.logs.deferred.entry(path.clone()).or_insert(check));
        }
        is_log
    }
}
