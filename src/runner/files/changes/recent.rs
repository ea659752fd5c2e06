//! Remembers what has lately happened to each name in a directory. Unlike the events that a cut takes, this can be read at any time.

use std::{
    collections::HashMap,
    ffi::OsString,
    os::unix::ffi::OsStrExt,
    time::{Duration, Instant},
};

use rustix::fs::inotify::ReadFlags;

/// A watch descriptor, and a name in its directory. The name is empty for the directory itself.
pub(crate) type Name = (i32, OsString);

/// With more names than this, an inspection of the processes is cheaper than a look at each one.
pub(crate) const MAX_NAMES: usize = 256;

/// The kernel reports an `open` before `/proc` shows its descriptor. This allows for a thread that is preempted in between.
const OPEN_MARGIN: Duration = Duration::from_secs(2);

/// The times at which the latest events of a name were read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Activity {
    created: Option<Instant>,
    /// It was deleted or renamed, or it is a directory whose metadata has changed.
    moved: Option<Instant>,
    written: Option<Instant>,
    opened: Option<Instant>,
}

impl Activity {
    /// Whether the name may have begun to stand for another entry.
    pub(crate) fn is_replaced_since(&self, since: Instant) -> bool {
        self.created.max(self.moved) >= Some(since)
    }

    pub(crate) fn is_written_since(&self, since: Instant) -> bool {
        self.written >= Some(since)
    }

    /// Whether the file may have a descriptor that an inspection at this time has not seen.
    pub(crate) fn is_opened_since(&self, inspected: Instant) -> bool {
        self.opened.is_some_and(|at| at + OPEN_MARGIN >= inspected)
    }
}

#[derive(Default)]
pub(crate) struct Recent {
    pub names: HashMap<Name, Activity>,
    /// Stands for all names whose events were lost or dropped.
    pub forgotten: Activity,
    /// When a cut last took the events. All that were read before are part of that cut.
    pub taken: Option<Instant>,
}

impl Recent {
    pub(super) fn add(&mut self, name: &Name, flags: ReadFlags, now: Instant) {
        // A file that is closed was open: either an inspection has seen it, or it has had an event.
        if flags.contains(ReadFlags::CLOSE_WRITE) {
            return;
        }
        if self.names.len() >= MAX_NAMES && !self.names.contains_key(name) {
            // Mere reads must not look like a change.
            let changes = self
                .names
                .values()
                .map(|one| one.created.max(one.moved).max(one.written));
            self.forgotten.moved = changes.fold(self.forgotten.moved, Ord::max);
            self.forgotten.opened = Some(now);
            self.names.clear();
        }
        let activity = self.names.entry(name.clone()).or_default();
        let is_file = !flags.contains(ReadFlags::ISDIR) && !name.1.is_empty();
        if flags.contains(ReadFlags::OPEN) {
            activity.opened = Some(now);
        } else if flags.contains(ReadFlags::CREATE) {
            activity.created = Some(now);
        } else if is_file && flags.intersects(ReadFlags::MODIFY | ReadFlags::ATTRIB) {
            activity.written = Some(now);
        } else if flags == ReadFlags::DELETE && activity.created > self.taken && is_sqlite_scratch(name) {
            // The file was created and deleted between two cuts. If its data was copied, the target has its own event.
            *activity = Activity {
                moved: activity.moved,
                ..Activity::default()
            };
        } else {
            activity.moved = Some(now);
            activity.opened = (is_file && flags.contains(ReadFlags::MOVED_TO)).then_some(now);
        }
    }

    /// Records that the kernel has dropped events.
    pub(super) fn forget(&mut self, now: Instant) {
        self.forgotten = Activity {
            moved: Some(now),
            opened: Some(now),
            ..Activity::default()
        };
    }

    /// Drops the names that a cut has dealt with.
    pub(crate) fn prune(&mut self, taken: Instant, inspected: Instant) {
        self.names.retain(|_, one| {
            one.is_replaced_since(taken) || one.is_written_since(taken) || one.is_opened_since(inspected)
        });
    }
}

/// Whether a file is one that SQLite [creates and deletes](https://www.sqlite.org/wal.html#the_wal_file) for a mere reader. Any other
/// short-lived name could be a hard link, through which a saved file was written.
fn is_sqlite_scratch((_, name): &Name) -> bool {
    name.as_bytes().ends_with(b"-wal") || name.as_bytes().ends_with(b"-shm")
}
