//! Replicated storage for blobs: data that is too large for the Raft log, namely agents' code, their saved state and large messages.
//!
//! Every manager stores each blob as a file, named by its SHA-256.
//!
//! ```text
//!  upload ──> synced to this manager's disk ──> fetched and synced by a quorum ──> a log entry references it
//!                                                                                            │
//!      deleted <── no entry references it, or ever will <── the other managers fetch it <────┘
//! ```
//!
//! A small blob is sent to the other managers while this one syncs it.
//!
//! Guarantees:
//!
//! - A blob is on a quorum of disks before an entry that references it is proposed, so it survives a power failure of all managers.
//! - A blob's checksum is verified just before it is served, except to managers that are replicating a new blob, and to readers of
//!   saves. They verify what they get. A damaged file is deleted and fetched again.
//! - Each manager verifies its files in the background, and the leader records the blobs that no manager has.
//! - A failed sync stops the manager.
//! - The replicated state decides when a blob is deleted; a clock alone never does.
//! - An interrupted transfer resumes where it stopped, as long as the receiving process is still running. A blob is never
//!   loaded into memory as a whole.
//!
//! This module does not interpret blobs or authorize access to them.

mod checksum;
mod copies;
mod fetch;
mod loss;
mod parts;
mod ranges;
mod reconcile;
mod removal;
mod room;
mod running_digest;
mod scrub;
mod space;
mod store;
#[cfg(test)]
mod tests;
mod upload;

use std::{
    io,
    path::Path,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use tokio::{fs::File, sync::Semaphore};

use self::{
    checksum::Checksum,
    removal::RemovalChecks,
    running_digest::RunningDigests,
    store::{Store, blocking},
};
pub(crate) use self::{ranges::Retained, room::Reservation};
pub use self::{
    removal::RemovalCheck,
    upload::{Upload, Uploader},
};
pub use crate::model::BlobCounts;
use crate::{
    command::Stored,
    consensus::{Consensus, Fatal, Halt},
    model::{Blob, BlobId, Revision, hub::Extent},
    peers::Peers,
    state::State,
};

/// Bytes that are read, sent or written at a time.
pub const PART: usize = 256 << 10;

/// Why a blob was not stored, or can't be had.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// The bytes are not those of the name.
    #[error("the data does not match its declared SHA-256 and size; upload it again")]
    Mismatch,
    /// The disk is nearly full.
    #[error("this manager has too little free disk space")]
    NoRoom,
    /// Too few others took it.
    #[error("too few managers have stored the blob: {0}")]
    NoQuorum(String),
    /// Nobody has it.
    #[error("no reachable manager has an intact copy of blob {0}")]
    Missing(BlobId),
    /// The disk.
    #[error("cannot access a blob's file")]
    Io(#[from] io::Error),
}

/// This manager's blobs, and the way to those of the others.
#[derive(Debug)]
pub struct Blobs {
    store: Arc<Store>,
    consensus: Consensus,
    peers: Peers,
    quota: u64,
    /// Places for blobs that are being fetched.
    fetches: Semaphore,
    /// The manager that last had a blob which was asked for.
    helpful: AtomicU64,
    missing: AtomicU64,
    /// The disk space that is promised to saves in progress.
    reserved: AtomicU64,
    small_saves: room::SmallSaves,
    /// Whether nobody had any of the blobs that it last asked for.
    stuck: AtomicBool,
    /// The states whose blobs are being read: for a client's snapshot, and for a scheduled backup.
    spared: Mutex<[Weak<State>; 2]>,
    removal_checks: RemovalChecks,
    readers: ranges::Readers,
    running_digests: RunningDigests,
}

impl Blobs {
    /// Opens the directory, and answers other managers from here on. All blobs together may take `quota` bytes.
    ///
    /// # Errors
    /// When the directory can't be made or read.
    pub async fn open(dir: &Path, quota: u64, consensus: Consensus, peers: Peers) -> io::Result<Arc<Self>> {
        let blobs = Arc::new(Self {
            store: Store::open(dir.to_owned()).await?,
            consensus,
            peers,
            quota,
            fetches: Semaphore::new(fetch::AT_ONCE),
            helpful: AtomicU64::new(0),
            missing: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            small_saves: room::SmallSaves::default(),
            stuck: AtomicBool::new(false),
            spared: Mutex::default(),
            removal_checks: RemovalChecks::default(),
            readers: ranges::Readers::default(),
            running_digests: RunningDigests::default(),
        });
        blobs.answer_peers();
        blobs.answer_pushes();
        blobs.answer_room_requests();
        blobs.answer_removal_checks();
        Ok(blobs)
    }

    /// Waits until a sync fails, and then stops the manager.
    pub async fn halt_on_failure(self: Arc<Self>, fatal: Fatal) {
        let mut failure = self.store.failure.subscribe();
        let why = failure.wait_for(Option::is_some).await.map(|why| why.clone());
        if let Ok(Some(why)) = why {
            fatal(Halt::Storage(why));
        }
    }

    /// What all blobs together may take, in bytes.
    pub fn quota(&self) -> u64 {
        self.quota
    }

    /// What this manager has.
    pub fn counts(&self) -> BlobCounts {
        BlobCounts {
            bytes: self.store.bytes.load(Ordering::Relaxed),
            missing: self.missing.load(Ordering::Relaxed),
            damaged: self.store.damaged.load(Ordering::Relaxed),
        }
    }

    /// Begins to take a blob in, or goes on with it. What the same uploader had begun of another blob is dropped.
    ///
    /// # Errors
    /// `NoRoom`, `Io`.
    pub async fn upload(&self, uploader: Uploader, blob: Blob) -> Result<Upload, BlobError> {
        // The log must not be the one that finds the disk full.
        if !self.can_store(blob.bytes) {
            return Err(BlobError::NoRoom);
        }
        Ok(Upload::begin(self.store.clone(), uploader, blob).await?)
    }

    /// Makes a whole upload durable here and on a quorum; gives what the command needs that names it.
    ///
    /// # Errors
    /// `Mismatch`, `NoQuorum`, `Io`.
    pub async fn store(self: &Arc<Self>, upload: Upload) -> Result<Stored, BlobError> {
        let blob = upload.finish(self.consensus.state().revision()).await?;
        let fresh = self.store.mark_fresh(blob.id);
        let as_of = self.replicate(blob).await?;
        drop(fresh);
        self.stored(blob, as_of).await
    }

    /// Describes a blob that a quorum keeps as of a revision.
    async fn stored(self: &Arc<Self>, blob: Blob, mut as_of: Revision) -> Result<Stored, BlobError> {
        if as_of < self.consensus.objects().collected() {
            // That revision has become too old for an entry. Managers that still have the blob respond at once.
            as_of = self.replicate(blob).await?;
        }
        let quota = self.quota;
        Ok(Stored { blob, as_of, quota })
    }

    /// Like [`Self::store`], for content that is in memory. It is hashed only once.
    pub async fn store_bytes(
        self: &Arc<Self>,
        uploader: fn(BlobId) -> Uploader,
        content: Bytes,
    ) -> Result<Stored, BlobError> {
        let hashed = content.clone();
        let (id, checksum) = blocking(move || Checksum::with_id(&*hashed)).await?;
        let bytes = checksum.bytes;
        let blob = Blob { id, bytes };
        let mut upload = self.upload(uploader(id), blob).await?;
        if blob.bytes <= copies::MAX_PUSHED_BYTES {
            let as_of = self.push(upload, (blob, checksum), content).await?;
            return self.stored(blob, as_of).await;
        }
        upload.restart();
        upload.write(content).await?;
        upload.checksum = Some(checksum);
        self.store(upload).await
    }

    /// A blob's file, verified. It is fetched first if this manager lacks it.
    ///
    /// # Errors
    /// `Missing`, `NoRoom`, `Io`.
    pub async fn read(&self, blob: Blob) -> Result<File, BlobError> {
        if let Some(file) = self.store.verified(blob).await? {
            return Ok(File::from_std(file));
        }
        self.fetch(blob).await?;
        let file = self.store.verified(blob).await?;
        file.map(File::from_std).ok_or(BlobError::Missing(blob.id))
    }

    /// A part of a blob, verified by its own checksum. Only if that fails is the whole blob verified, and fetched if necessary.
    ///
    /// # Errors
    /// `Missing`, `NoRoom`, `Io`.
    pub async fn read_extent(&self, blob: Blob, extent: Extent) -> Result<Vec<u8>, BlobError> {
        if let Ok(Some(bytes)) = self.store.extent(blob.id, extent).await {
            return Ok(bytes);
        }
        self.read(blob).await?;
        self.store
            .extent(blob.id, extent)
            .await?
            .ok_or(BlobError::Missing(blob.id))
    }

    /// A copy of a state, whose blobs are not deleted here while it lives. There is one at a time: `None` if there is one already.
    pub fn spare(&self, state: &State) -> Option<Arc<State>> {
        self.spare_in(0, state)
    }

    /// Like [`Self::spare`] and independent of it, so that a scheduled backup does not make a client's snapshot fail.
    pub fn spare_for_schedule(&self, state: &State) -> Option<Arc<State>> {
        self.spare_in(1, state)
    }

    fn spare_in(&self, slot: usize, state: &State) -> Option<Arc<State>> {
        let mut spared = self.spared.lock().unwrap_or_else(PoisonError::into_inner);
        let copy = (spared[slot].strong_count() == 0).then(|| Arc::new(state.clone()))?;
        spared[slot] = Arc::downgrade(&copy);
        Some(copy)
    }
}
