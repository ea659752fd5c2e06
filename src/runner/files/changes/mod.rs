//! Finds the files that may have changed: [`watch`] collects inotify's events, and [`usage`] finds the writes that raise none.

pub(crate) mod file_system;
pub(crate) mod recent;
pub(crate) mod threads;
pub(crate) mod tick;
pub(crate) mod usage;
pub(crate) mod watch;

/// How thoroughly a dirty path is compared with the draft. All but `Mode` include everything below the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    /// Only a directory's own permissions.
    Mode,
    /// The files have just been restored from the draft's tree, and no process has seen them.
    Restored,
    /// A file is read if its stamp has changed.
    Stamp,
    /// The file was closed, so a mapping may have ended. It is read once, and after later closes only if its stamp has changed.
    Closed,
    /// As `Content`, but no change is expected.
    Audit,
    /// Every file is read.
    Content,
}

impl Check {
    pub(crate) fn raise(self, other: &mut Self) {
        *other = self.max(*other);
    }
}
