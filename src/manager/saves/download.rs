//! Serves incremental saves as tar archives.
//!
//! The API lists the SHA-256 of each checkpoint, and released clients verify downloads with it. No runner reads a whole directory to
//! compute that, so a manager does so on request, and caches the result.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};

use super::StoredSave;
use crate::{
    blobs::Blobs,
    http::{Code, Problem},
    model::{BlobId, ReplicaId, Revision, digest::Digest, error_chain, save::Segment},
    save_format::{Catalog, Export},
    task::{run_blocking, spawn_boxed},
};

/// Downloads at a time. Each holds its tree in memory.
const AT_ONCE: usize = 4;

/// A download ends if its client takes this long for a part of 2 MiB. The client can resume it.
const STALLED: Duration = Duration::from_secs(120);

const CACHED_DIGESTS: usize = 1024;

/// A replica, and the version of one of its saves.
type SaveId = (ReplicaId, Revision);

/// The size of an archive, and its bytes.
type Archive = (u64, BoxStream<'static, io::Result<Bytes>>);

/// The downloads of one manager.
#[derive(Debug)]
pub struct Downloads {
    places: Arc<Semaphore>,
    /// One archive is hashed at a time.
    hashing: Arc<Semaphore>,
    digests: Mutex<VecDeque<(SaveId, BlobId)>>,
}

impl Default for Downloads {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(AT_ONCE)),
            hashing: Arc::new(Semaphore::new(1)),
            digests: Mutex::default(),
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
        segments: Vec<Segment>,
        offset: u64,
    ) -> Result<Archive, Problem> {
        let source = StoredSave::open(blobs, segments);
        Self::export(source, offset, self.places.clone().acquire_owned().await.ok()).await
    }

    async fn export(
        mut source: StoredSave,
        mut offset: u64,
        place: Option<OwnedSemaphorePermit>,
    ) -> Result<Archive, Problem> {
        let loaded = Catalog::load(&mut source).await;
        let (catalog, tree) = loaded.map_err(|error| Problem::new(Code::BlobMissing, error_chain(&error)))?;
        let (size, (sender, mut parts)) = (tree.archive_bytes(), mpsc::channel(1));
        spawn_boxed(async move {
            let _place = place;
            for part in Export::new(&tree) {
                if let Some(rest) = offset.checked_sub(part.size() as u64) {
                    offset = rest;
                    tokio::task::yield_now().await;
                    continue;
                }
                let skipped = std::mem::take(&mut offset) as usize;
                let filled = catalog
                    .fill(&mut source, part)
                    .await
                    .map(|bytes| Bytes::from(bytes).slice(skipped..));
                let has_failed = filled.is_err();
                if !matches!(timeout(STALLED, sender.send(filled)).await, Ok(Ok(()))) || has_failed {
                    break;
                }
            }
        });
        Ok((
            size,
            stream::poll_fn(move |context| parts.poll_recv(context)).boxed(),
        ))
    }

    /// The SHA-256 of a save's archive, if it has been computed recently.
    pub fn cached_digest(&self, save: SaveId) -> Option<BlobId> {
        self.digests()
            .iter()
            .find(|(id, _)| *id == save)
            .map(|(_, digest)| *digest)
    }

    /// Adds the SHA-256 of a save's archive to the cache, unless the save cannot be read. Once begun, this outlives its caller.
    pub async fn compute_digest(self: &Arc<Self>, blobs: &Arc<Blobs>, save: SaveId, segments: Vec<Segment>) {
        let turn = self.hashing.clone().acquire_owned().await;
        if self.cached_digest(save).is_some() {
            return;
        }
        let (downloads, blobs) = (self.clone(), blobs.clone());
        let hashing = spawn_boxed(async move {
            let (_turn, mut digest) = (turn, Digest::default());
            let (size, mut parts) = Self::export(StoredSave::open(&blobs, segments), 0, None)
                .await
                .ok()?;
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
