//! Delays a cut while the program rewrites a saved file in place, as after `open(path, "w")`.
//!
//! A crash could leave such a file empty, but that save would replace one with all of its content. Linux does not show that a
//! descriptor was opened with `O_TRUNC`, so this looks for the effects. A wrong guess only delays a save, for a bounded time.

use std::{
    collections::BTreeSet,
    os::unix::ffi::OsStrExt,
    path::Path,
    time::{Duration, Instant},
};

use super::{Urgency, scan::Scanner};
use crate::{
    files::changes::usage::{Usage, Writer},
    save_format::Entry,
};

/// The longest delay of output, and of a save that no output waits for. The latter is below the lag that counts as a failure.
const HELD_WAIT: Duration = Duration::from_secs(1);
const WAIT: Duration = Duration::from_secs(45);

/// A file that has its former size again, and has not grown for this long, is probably complete. A pid file stays open, for example.
const STALLED: Duration = Duration::from_secs(1);

/// Files that shrink or stay open in normal use, and whose readers expect any length.
const LOG_SUFFIXES: [&str; 3] = [".log", "-wal", "-journal"];

#[derive(Default)]
pub(super) struct Rewrites {
    /// The files that were open for writing at the last cut, unless there has been none.
    open: Option<BTreeSet<u64>>,
    /// When the current delay began, and when output began to wait for it.
    since: Option<Instant>,
    held_since: Option<Instant>,
    /// The total size of the files that are being rewritten, and when it last changed.
    progress: Option<(u64, Instant)>,
}

impl Rewrites {
    /// For a directory that no process has open.
    pub(super) fn unopened() -> Self {
        Self {
            open: Some(BTreeSet::new()),
            ..Self::default()
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.since.is_some()
    }

    /// Whether the cut has to wait for a file that `usage` shows as open.
    pub(super) fn delay(&mut self, usage: &Usage, scanner: &Scanner, urgency: Urgency) -> bool {
        let (mut bytes, mut is_shorter) = (None, false);
        // A program that maps a file does not write it from start to end.
        for writer in usage
            .writers
            .iter()
            .filter(|one| !usage.mapped.contains_key(&one.inode))
        {
            for path in scanner.names_of(writer.inode) {
                let saved = saved_size(scanner, &path);
                // A new file may have got the inode number of a deleted one.
                let has_name = || {
                    scanner
                        .stamp_of(&path)
                        .is_some_and(|stamp| stamp.inode == writer.inode)
                };
                if saved > 0 && self.is_rewriting(writer, saved) && has_name() {
                    *bytes.get_or_insert(0) += writer.size;
                    is_shorter |= writer.size < saved;
                }
            }
        }
        let Some(bytes) = bytes else { return false };
        let now = Instant::now();
        let progress = self.progress.filter(|(before, _)| *before == bytes);
        let (_, changed) = *self.progress.insert(progress.unwrap_or((bytes, now)));
        if urgency == Urgency::HoldsOutput {
            self.held_since.get_or_insert(now);
        }
        now - *self.since.get_or_insert(now) < WAIT
            && self.held_since.is_none_or(|since| now - since < HELD_WAIT)
            && (is_shorter || now - changed < STALLED)
    }

    fn is_rewriting(&self, writer: &Writer, saved: u64) -> bool {
        let is_new = self
            .open
            .as_ref()
            .is_some_and(|open| !open.contains(&writer.inode));
        match writer.position {
            // A descriptor that does not append reaches the end by writing the whole file.
            Some(position) => writer.size < saved || is_new && position == writer.size,
            // Databases keep their files open for reading and writing, and truncate them too.
            None => is_new && writer.size < saved,
        }
    }

    /// Records a cut. The files that are open now delay no further ones, unless they shrink again.
    pub(super) fn finish(&mut self, usage: &Usage) {
        *self = Self {
            open: Some(usage.writers.iter().map(|writer| writer.inode).collect()),
            ..Self::default()
        };
    }
}

/// Whether the draft has a file that was emptied. `open` truncates a file before `/proc` shows its descriptor.
pub(super) fn has_emptied_file(scanner: &Scanner) -> bool {
    scanner.draft.changed().any(|path| {
        matches!(scanner.draft.tree().get(path), Some(Entry::File(file)) if file.size == 0)
            && saved_size(scanner, path) > 0
    })
}

/// The size of a file in the latest save, or zero if it is new or a log.
fn saved_size(scanner: &Scanner, path: &Path) -> u64 {
    let is_log = |suffix: &&str| path.as_os_str().as_bytes().ends_with(suffix.as_bytes());
    let saved = scanner
        .draft
        .saved(path)
        .filter(|_| !LOG_SUFFIXES.iter().any(is_log));
    saved.map_or(0, Entry::size)
}
