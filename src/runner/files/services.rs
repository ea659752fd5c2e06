//! Saves the changes of state directories, and restores directories from those saves.
//!
//! ```text
//!  watch: inotify ─────────┐
//!  usage: mappings, files ─┴─> cut ──> scan: reads dirty paths ──> draft ──> delta ──> saver: syncs it, sends it
//! ```
//!
//! Guarantees:
//!
//! - A save is a state that a crash could have left; see [`cut`].
//! - An idle directory is not read, and its processes are not paused.
//! - A replica has one save in flight, which names its predecessor. Nothing is indexed on the local disk: a new runner compares
//!   the directory with the managers' latest save.
//! - The runner may be root, and the files are the agent's. Entries are opened relative to their parents, and no link is followed.
//!
//! `checkpoints` decides which directory a replica uses and when it is saved, and `save_format` has the format.

mod cut;
mod draft;
mod limits;
mod pending;
pub(super) mod remote;
pub(super) mod saver;
pub(super) mod scan;
#[cfg(test)]
mod tests;
mod usage;
mod watch;

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

/// Directories that are read at a time. Each holds a thread, some megabytes and up to 64 open files.
const CUTS: usize = 8;

/// The share that saves and restores take of the eight calls of a session. Large saves and large restores each have a part of it, so
/// that they block neither each other nor small ones.
const TRANSFERS: usize = 7;
const LARGE_TRANSFERS: usize = 2;
const LARGE_BYTES: u64 = 16 << 20;

/// Small saves between the start of their cut and their commit. On a busy runner the others wait before their cut, so that it includes
/// the writes made while they wait.
const TURNS: usize = CUTS + TRANSFERS;

/// The watcher and the concurrency limits that all state directories of a runner share.
pub(crate) struct SaveServices {
    watcher: Arc<watch::Watcher>,
    turns: Semaphore,
    cuts: Semaphore,
    transfers: Semaphore,
    large_saves: Semaphore,
    large_restores: Semaphore,
}

impl Default for SaveServices {
    fn default() -> Self {
        Self {
            watcher: Arc::default(),
            turns: Semaphore::new(TURNS),
            cuts: Semaphore::new(CUTS),
            transfers: Semaphore::new(TRANSFERS),
            large_saves: Semaphore::new(LARGE_TRANSFERS),
            large_restores: Semaphore::new(LARGE_TRANSFERS),
        }
    }
}

impl SaveServices {
    /// Waits until a transfer of this size may begin.
    async fn admit<'a>(&'a self, large: &'a Semaphore, bytes: u64) -> [Option<SemaphorePermit<'a>>; 2] {
        let large = if bytes > LARGE_BYTES {
            large.acquire().await.ok()
        } else {
            None
        };
        [large, self.transfers.acquire().await.ok()]
    }
}
