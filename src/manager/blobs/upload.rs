//! Blobs on their way in. Each uploader has one at most, so what is left unfinished is bounded, and nobody adds to another's.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{Mutex as Turn, OwnedMutexGuard},
    time::Instant,
};

use super::{
    BlobError,
    checksum::{self, Checksum},
    store::{Store, blocking},
};
use crate::model::{Blob, BlobId, PlacementId, ReplicaId, Revision};

/// Who brings a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Uploader {
    /// The runner of a placement. One that has lost its replica can't hold up the next.
    Runner(PlacementId),
    /// An operator, for a replica.
    Operator(ReplicaId),
    /// This manager, which fetches it.
    Manager(BlobId),
    /// The hub, with the payload of a message.
    Hub(BlobId),
    /// A client, with a part of a bundle.
    Bundle(BlobId),
    /// This manager, with a part of a state directory.
    Save(BlobId),
}

/// What has come of a blob.
#[derive(Debug)]
struct Partial {
    blob: Blob,
    path: PathBuf,
    received: u64,
    touched: Instant,
}

impl Drop for Partial {
    fn drop(&mut self) {
        // One that was whole has another name by now. What can't be removed goes at the next start.
        let _ = fs::remove_file(&self.path);
    }
}

/// The upload of each uploader. Two requests of one take turns.
#[derive(Debug, Default)]
pub(super) struct Uploads(Mutex<BTreeMap<Uploader, Arc<Turn<Option<Partial>>>>>);

impl Uploads {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uploader, Arc<Turn<Option<Partial>>>>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops what nobody has gone on with for so long. Whether anything is left. Blocks.
    pub(super) fn tidy(&self, after: Duration) -> bool {
        let mut all = self.lock();
        all.retain(|_, upload| match Arc::get_mut(upload) {
            Some(unused) => unused
                .get_mut()
                .as_ref()
                .is_some_and(|one| one.touched.elapsed() < after),
            None => true,
        });
        !all.is_empty()
    }
}

/// A blob that is being taken in. Dropped, it can be gone on with.
#[derive(Debug)]
pub struct Upload {
    store: Arc<Store>,
    uploader: Uploader,
    blob: Blob,
    /// The content's checksum, if the caller or another manager has computed the blob's id.
    pub(super) checksum: Option<Checksum>,
    turn: OwnedMutexGuard<Option<Partial>>,
}

impl Upload {
    pub(super) async fn begin(store: Arc<Store>, uploader: Uploader, blob: Blob) -> io::Result<Self> {
        let upload = store.uploads.lock().entry(uploader).or_default().clone();
        store.changed.notify_one();
        let mut turn = upload.lock_owned().await;
        if let Some(other) = turn.take_if(|partial| partial.blob != blob) {
            blocking(move || {
                drop(other);
                Ok(())
            })
            .await?;
        }
        Ok(Self {
            store,
            uploader,
            blob,
            checksum: None,
            turn,
        })
    }

    /// How many bytes are here.
    pub fn received(&self) -> u64 {
        self.turn.as_ref().map_or(0, |partial| partial.received)
    }

    /// Continues from the first byte again.
    pub fn restart(&mut self) {
        if let Some(partial) = self.turn.as_mut() {
            partial.received = 0;
        }
    }

    /// How many are still to come.
    pub fn left(&self) -> u64 {
        self.blob.bytes - self.received()
    }

    /// Takes the next bytes. Safe to cancel.
    ///
    /// # Errors
    /// `Mismatch` when they are more than are left; `Io`.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), BlobError> {
        let count = bytes.len() as u64;
        if count > self.left() {
            return Err(BlobError::Mismatch);
        }
        let partial = self.turn.get_or_insert_with(|| Partial {
            blob: self.blob,
            path: self.store.partial_path(),
            received: 0,
            touched: Instant::now(),
        });
        let (path, at) = (partial.path.clone(), partial.received);
        let file = move || {
            File::options()
                .write(true)
                .create(at == 0)
                .truncate(false)
                .open(path)
        };
        blocking(move || file()?.write_all_at(&bytes, at)).await?;
        (partial.received, partial.touched) = (at + count, Instant::now());
        Ok(())
    }

    /// Makes `content` durable if it is the whole blob, in one blocking task. It replaces anything that was received before.
    pub(super) async fn finish_with(
        mut self,
        content: Bytes,
        known: Checksum,
        as_of: Revision,
    ) -> Result<(), BlobError> {
        let (store, blob, earlier) = (self.store, self.blob, self.turn.take());
        let kept = blocking(move || {
            drop(earlier);
            let checksum = checksum::verify(io::Cursor::new(&content), blob.id, Some(known))?;
            let Some(checksum) = checksum.filter(|checksum| checksum.bytes == blob.bytes) else {
                return Ok(None);
            };
            let partial = Partial {
                blob,
                path: store.partial_path(),
                received: blob.bytes,
                touched: Instant::now(),
            };
            let file = File::create_new(&partial.path)?;
            file.write_all_at(&content, 0)?;
            store
                .keep((&file, &partial.path), (blob, checksum), as_of)
                .map(Some)
        });
        kept.await?.ok_or(BlobError::Mismatch)
    }

    /// Makes the blob durable, if what has come is that blob. Either way the next upload begins anew.
    pub(super) async fn finish(mut self, as_of: Revision) -> Result<Blob, BlobError> {
        let partial = self.turn.take().ok_or(BlobError::Mismatch)?;
        // A runner may send its next chunk during the sync. Others keep the turn, so that no blob is fetched twice.
        if matches!(self.uploader, Uploader::Runner(_)) {
            drop(self.turn);
        }
        let (store, blob, known) = (self.store, self.blob, self.checksum);
        let kept = blocking(move || {
            let file = File::options().read(true).write(true).open(&partial.path)?;
            checksum::verify(&file, blob.id, known)?
                .filter(|checksum| checksum.bytes == blob.bytes)
                .map(|checksum| store.keep((&file, &partial.path), (blob, checksum), as_of))
                .transpose()
        });
        kept.await?.map(|()| blob).ok_or(BlobError::Mismatch)
    }
}
