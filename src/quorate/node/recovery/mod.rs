//! Offline operations on a manager's data directory: recovery from a lost quorum, restoring a backup, and upgrading old data.

pub(super) mod recover;
pub(super) mod restore;
pub(super) mod upgrade;
