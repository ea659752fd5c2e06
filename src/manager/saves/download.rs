//! Serves incremental saves as tar archives.
//!
//! The API lists the SHA-256 of each checkpoint, and clients verify downloads with it. No runner reads a whole directory to
//! compute that, so a manager does so on request, and caches the result.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::StreamExt;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::{
    StoredSave,
    files::{Content, Listing, OpenSave},
};
use crate::{
    blobs::Blobs,
    http::Problem,
    model::{AgentId, BlobId, ReplicaId, Revision, digest::Digest, save::SaveSegment},
    task::{run_blocking, spawn_boxed},
};

/// Downloads at a time. Each holds its tree in memory.
const AT_ONCE: usize = 4;

/// How long a listing stays in memory after the request for one of its pages.
const LISTING_KEPT: Duration = Duration::from_secs(30);

const CACHED_DIGESTS: usize = 1024;

/// A replica, and the version of one of its saves.
type SaveId = (ReplicaId, Revision);

/// The downloads of one manager.
#[derive(Debug)]
pub struct Downloads {
    places: Arc<Semaphore>,
    /// One archive is hashed at a time.
    hashing: Arc<Semaphore>,
    digests: Mutex<VecDeque<(SaveId, BlobId)>>,
    /// The listings that have more pages, each with the time of its last use, newest first.
    listings: Mutex<VecDeque<(Arc<Listing>, Instant)>>,
}

impl Default for Downloads {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(AT_ONCE)),
            hashing: Arc::new(Semaphore::new(1)),
            digests: Mutex::default(),
            listings: Mutex::default(),
        }
    }
}

impl Downloads {
    /// Returns the size of a save's archive, and its bytes from `offset` on.
    ///
    /// # Errors
    /// `blob_missing`.
    pub async fn archive(
        &self,
        blobs: &Arc<Blobs>,
        segments: Vec<SaveSegment>,
        offset: u64,
    ) -> Result<Content, Problem> {
        Ok(self.open(blobs, segments).await?.archive(offset))
    }

    /// Waits for a place, and reads the tree of a save.
    ///
    /// # Errors
    /// `blob_missing`.
    pub async fn open(&self, blobs: &Arc<Blobs>, segments: Vec<SaveSegment>) -> Result<OpenSave, Problem> {
        let source = StoredSave::open(blobs, segments);
        OpenSave::load(source, self.places.clone().acquire_owned().await.ok()).await
    }

    /// Keeps a listing for its next page. Loading a large tree takes long, and a busy replica's save is soon replaced.
    pub fn keep_listing(self: &Arc<Self>, listing: Arc<Listing>) {
        let mut listings = self.listings();
        listings.retain(|(kept, _)| !Arc::ptr_eq(kept, &listing));
        listings.truncate(AT_ONCE - 1);
        listings.push_front((listing, Instant::now()));
        let downloads = self.clone();
        spawn_boxed(async move {
            sleep(LISTING_KEPT).await;
            downloads
                .listings()
                .retain(|(_, used)| used.elapsed() < LISTING_KEPT);
        });
    }

    /// The listing of a save, if it was kept. A version is unique within its agent.
    pub fn kept_listing(&self, agent: AgentId, version: Revision) -> Option<Arc<Listing>> {
        let listings = self.listings();
        let mut all = listings.iter().map(|(listing, _)| listing);
        all.find(|one| (one.replica.agent, one.version) == (agent, version))
            .cloned()
    }

    fn listings(&self) -> MutexGuard<'_, VecDeque<(Arc<Listing>, Instant)>> {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The SHA-256 of a save's archive, if it has been computed recently.
    pub fn cached_digest(&self, save: SaveId) -> Option<BlobId> {
        self.digests()
            .iter()
            .find(|(id, _)| *id == save)
            .map(|(_, digest)| *digest)
    }

    /// Adds the SHA-256 of a save's archive to the cache, unless the save cannot be read. Once begun, this outlives its caller.
    pub async fn compute_digest(
        self: &Arc<Self>,
        blobs: &Arc<Blobs>,
        save: SaveId,
        segments: Vec<SaveSegment>,
    ) {
        let turn = self.hashing.clone().acquire_owned().await;
        if self.cached_digest(save).is_some() {
            return;
        }
        let (downloads, blobs) = (self.clone(), blobs.clone());
        let hashing = spawn_boxed(async move {
            let (_turn, mut digest) = (turn, Digest::default());
            let (size, mut parts) = OpenSave::load(StoredSave::open(&blobs, segments), None)
                .await
                .ok()?
                .archive(0);
            while digest.bytes() < size {
                let part = parts.next().await?.ok()?;
                digest = run_blocking(move || {
                    digest.update(&part);
                    digest
                })
                .await
                .ok()?;
            }
            let mut digests = downloads.digests();
            digests.truncate(CACHED_DIGESTS - 1);
            digests.push_front((save, digest.finish().id));
            Some(())
        });
        // A download of the save reports the error.
        let _ = hashing.await;
    }

    fn digests(&self) -> MutexGuard<'_, VecDeque<(SaveId, BlobId)>> {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
