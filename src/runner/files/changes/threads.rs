//! Reads the states of a process's threads from [`/proc`](https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html).

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The directories of a process's threads. One that has ended has none.
pub(crate) fn threads(process: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(process.join("task"));
    all.into_iter().flatten().flatten().map(|thread| thread.path())
}

/// The letter for a thread's state, unless it is gone.
pub(crate) fn thread_state(thread: &Path) -> Option<u8> {
    let stat = fs::read(thread.join("stat")).ok()?;
    // The state follows the program's name, which is in parentheses and may contain any byte.
    stat.rsplit(|byte| *byte == b')').next()?.get(1).copied()
}
