//! Lets scans skip the writes to `files.logs`, so that those alone delay no output and cause no pause.
//!
//! A cut in which any other file has changed reads the logs too. A file that only looks like a log may be a store's journal, which
//! must not be older than that store's data.

use std::{collections::BTreeMap, mem, path::Path, sync::Arc};

use rustix::fs::FileType;

use super::{ScanError, Scanner};
use crate::files::changes::Check;

#[derive(Default)]
pub(super) struct Logs {
    deferred: BTreeMap<Arc<Path>, Check>,
    is_deferring: bool,
}

impl Scanner {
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
