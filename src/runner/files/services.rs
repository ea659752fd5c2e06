//! The watcher and the concurrency limits that all state directories of a runner share.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::files::changes::watch::Watcher;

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
    pub watcher: Arc<Watcher>,
    pub turns: Semaphore,
    pub cuts: Semaphore,
    transfers: Semaphore,
    pub large_saves: Semaphore,
    pub large_restores: Semaphore,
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
    pub(crate) async fn admit<'a>(
        &'a self,
        large: &'a Semaphore,
        bytes: u64,
    ) -> [Option<SemaphorePermit<'a>>; 2] {
        let large = if bytes > LARGE_BYTES {
            large.acquire().await.ok()
        } else {
            None
        };
        [large, self.transfers.acquire().await.ok()]
    }
}
