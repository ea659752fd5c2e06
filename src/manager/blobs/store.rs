//! The files of blobs: `DIR/SHA256` for each one that is whole, and `DIR/partial/` for those on their way.
//!
//! A file gets its name only after its bytes are synced. So a file under a blob's name is that blob, unless the disk has damaged it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Seek},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use super::{
    PART,
    checksum::{self, Checksum},
    upload::Uploads,
};
use crate::{
    model::{Blob, BlobId, Revision, hub::Extent},
    task::run_blocking,
};

const PARTIAL: &str = "partial";

/// A blob that is here.
#[derive(Debug, Clone, Copy)]
struct StoredBlob {
    bytes: u64,
    /// An entry that was stored as of this revision may still come and name it.
    as_of: Revision,
    /// When it was last stored or read.
    used: Instant,
    /// Known once this process has verified the SHA-256.
    checksum: Option<Checksum>,
}

#[derive(Debug)]
pub(super) struct Store {
    dir: PathBuf,
    /// Files get and lose their names under this lock, so that it always says what is there.
    held: Mutex<BTreeMap<BlobId, StoredBlob>>,
    /// See [`Fresh`].
    fresh: Mutex<BTreeSet<BlobId>>,
    pub uploads: Uploads,
    pub bytes: AtomicU64,
    pub damaged: AtomicU64,
    /// There is something to fetch or to clear away.
    pub changed: Notify,
    /// The error of a sync that has failed.
    pub failure: watch::Sender<Option<String>>,
}

/// Marks a blob that has just been verified. Until this is dropped, it is not verified again for each manager that fetches it.
pub(super) struct Fresh<'a>(&'a Store, BlobId);

impl Drop for Fresh<'_> {
    fn drop(&mut self) {
        self.0.lock_fresh().remove(&self.1);
    }
}

/// Does what waits for a disk where that holds nobody up.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    run_blocking(work).await.map_err(io::Error::other)?
}

impl Store {
    pub(super) async fn open(dir: PathBuf) -> io::Result<Arc<Self>> {
        blocking(move || {
            fs::create_dir_all(dir.join(PARTIAL))?;
            dir.parent()
                .map_or(Ok(()), |parent| File::open(parent)?.sync_all())?;
            // Nobody knows how much of them a crash has left.
            for left in fs::read_dir(dir.join(PARTIAL))? {
                fs::remove_file(left?.path())?;
            }
            let mut held = BTreeMap::new();
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                if let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                    let found = StoredBlob {
                        bytes: entry.metadata()?.len(),
                        as_of: 0,
                        used: Instant::now(),
                        checksum: None,
                    };
                    held.insert(id, found);
                }
            }
            Ok(Arc::new(Self {
                dir,
                bytes: AtomicU64::new(held.values().map(|one: &StoredBlob| one.bytes).sum()),
                held: Mutex::new(held),
                fresh: Mutex::default(),
                uploads: Uploads::default(),
                damaged: AtomicU64::new(0),
                changed: Notify::new(),
                failure: watch::Sender::default(),
            }))
        })
        .await
    }

    fn path(&self, id: BlobId) -> PathBuf {
        self.dir.join(id.to_string())
    }

    /// A place for a file that is on its way.
    pub(super) fn partial_path(&self) -> PathBuf {
        self.dir
            .join(PARTIAL)
            .join(format!("{:032x}", rand::random::<u128>()))
    }

    /// The blobs that are here, in order.
    pub(super) fn ids(&self) -> Vec<BlobId> {
        self.lock().keys().copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BlobId, StoredBlob>> {
        // Nothing panics while it is held.
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_fresh(&self) -> MutexGuard<'_, BTreeSet<BlobId>> {
        self.fresh.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn mark_fresh(&self, id: BlobId) -> Fresh<'_> {
        self.lock_fresh().insert(id);
        Fresh(self, id)
    }

    /// Syncs a file or the directory. Blocks.
    ///
    /// Linux reports a write error only once, so no later sync proves anything. A file that does not fit on the disk is merely discarded.
    pub(super) fn sync(&self, file: &File) -> io::Result<()> {
        if let Err(error) = file.sync_all() {
            let is_full = matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            );
            if !(is_full && file.metadata().is_ok_and(|found| found.is_file())) {
                self.failure.send_replace(Some(format!(
                    "cannot sync the blobs in {}: {error}",
                    self.dir.display()
                )));
            }
            return Err(error);
        }
        self.failure
            .borrow()
            .clone()
            .map_or(Ok(()), |why| Err(io::Error::other(why)))
    }

    /// Syncs a verified file, and gives it the blob's name. Blocks.
    pub(super) fn keep(
        &self,
        (file, path): (&File, &Path),
        (blob, checksum): (Blob, Checksum),
        as_of: Revision,
    ) -> io::Result<()> {
        if !planted!(BlobNotSynced) {
            self.sync(file)?;
        }
        let mut held = self.lock();
        fs::rename(path, self.path(blob.id))?;
        let before = held.get(&blob.id).copied();
        let now = StoredBlob {
            bytes: blob.bytes,
            as_of: before.map_or(as_of, |before| before.as_of.max(as_of)),
            used: Instant::now(),
            checksum: Some(checksum),
        };
        held.insert(blob.id, now);
        self.bytes.fetch_add(blob.bytes, Ordering::Relaxed);
        self.bytes
            .fetch_sub(before.map_or(0, |before| before.bytes), Ordering::Relaxed);
        drop(held);
        self.changed.notify_one();
        self.sync(&File::open(&self.dir)?)
    }

    /// Keeps a blob for an entry that is to come. Whether it is here, undamaged and durable.
    pub(super) async fn pin(self: &Arc<Self>, blob: Blob, as_of: Revision) -> io::Result<bool> {
        if !self.note_pin(blob.id, as_of) || self.verified(blob).await?.is_none() {
            return Ok(false);
        }
        // The task or process that renamed the file may not have synced the directory.
        let store = self.clone();
        blocking(move || store.sync(&File::open(&store.dir)?))
            .await
            .map(|()| true)
    }

    /// As [`Self::pin`], of a blob that this process has just made durable.
    pub(super) fn note_pin(&self, id: BlobId, as_of: Revision) -> bool {
        let mut held = self.lock();
        let Some(one) = held.get_mut(&id) else {
            return false;
        };
        (one.as_of, one.used) = (one.as_of.max(as_of), Instant::now());
        true
    }

    /// A blob's file, at its beginning, if it is here and is what its name says. One that is not is deleted.
    pub(super) async fn verified(self: &Arc<Self>, blob: Blob) -> io::Result<Option<File>> {
        self.verified_by(blob, self.checksum(blob.id)).await
    }

    pub(super) fn checksum(&self, id: BlobId) -> Option<Checksum> {
        self.lock().get(&id)?.checksum
    }

    async fn verified_by(self: &Arc<Self>, blob: Blob, known: Option<Checksum>) -> io::Result<Option<File>> {
        let store = self.clone();
        blocking(move || {
            let Some(mut file) = store.file(blob.id)? else {
                return Ok(None);
            };
            let read = checksum::verify(&file, blob.id, known);
            match &read {
                Ok(Some(checksum)) => {
                    if let Some(one) = store.lock().get_mut(&blob.id) {
                        one.checksum = Some(*checksum);
                    }
                    return file.rewind().map(|()| Some(file));
                }
                Ok(None) => {
                    tracing::warn!(blob = %blob.id, "a blob is damaged; deleting it and fetching it again")
                }
                Err(error) => {
                    tracing::warn!(blob = %blob.id, %error, "cannot read a blob; fetching it again")
                }
            }
            let mut held = store.lock();
            // Another reader may have found the same, and it may have been mended since.
            if fs::metadata(store.path(blob.id))
                .is_ok_and(|now| file.metadata().is_ok_and(|it| it.ino() == now.ino()))
            {
                store.note_damage(&mut held, blob.id);
                // A read error may be temporary. That file stays, and is used again after a restart unless it was replaced.
                if read.is_ok() {
                    store.remove(&mut held, blob.id)?;
                }
            }
            Ok(None)
        })
        .await
    }

    /// As [`Self::verified`], but always computes the SHA-256, and reads from the disk: the page cache can hide damage.
    pub(super) async fn is_intact_on_disk(self: &Arc<Self>, blob: Blob) -> io::Result<bool> {
        let store = self.clone();
        blocking(move || {
            if let Some(file) = store.file(blob.id)? {
                // If the file system does not support this, the cached bytes are verified.
                let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
            }
            Ok(())
        })
        .await?;
        Ok(self.verified_by(blob, None).await?.is_some())
    }

    /// Whether a blob was intact when it was last stored or read.
    pub(super) fn has(&self, id: BlobId) -> bool {
        self.lock().contains_key(&id)
    }

    /// Blocks.
    pub(super) fn file(&self, id: BlobId) -> io::Result<Option<File>> {
        let mut held = self.lock();
        let Some(one) = held.get_mut(&id) else {
            return Ok(None);
        };
        one.used = Instant::now();
        match File::open(self.path(id)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.note_damage(&mut held, id);
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    fn note_damage(&self, held: &mut BTreeMap<BlobId, StoredBlob>, id: BlobId) {
        self.damaged.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_one();
        self.forget(held, id);
    }

    /// Some bytes of a blob, for another manager. The whole is verified before the first ones, unless it is [`Fresh`].
    /// That manager always verifies it after the last.
    pub(super) async fn part(self: &Arc<Self>, blob: Blob, offset: u64) -> io::Result<Option<Bytes>> {
        let is_fresh = self.lock_fresh().contains(&blob.id);
        if offset == 0 && !is_fresh && self.verified(blob).await?.is_none() {
            return Ok(None);
        }
        let store = self.clone();
        // Not allocated on the blocking threads: the allocator would keep megabytes for each of them.
        let mut part = vec![0; blob.bytes.saturating_sub(offset).min(PART as u64) as usize];
        blocking(move || {
            let read = store
                .file(blob.id)?
                .map(|file| file.read_exact_at(&mut part, offset));
            Ok(read.transpose()?.map(|()| part.into()))
        })
        .await
    }

    /// A part of a blob, if the blob is here and that part has the expected checksum.
    pub(super) async fn extent(self: &Arc<Self>, id: BlobId, extent: Extent) -> io::Result<Option<Vec<u8>>> {
        let store = self.clone();
        blocking(move || {
            let Some(file) = store.file(id)? else {
                return Ok(None);
            };
            let mut bytes = vec![0; extent.bytes as usize];
            file.read_exact_at(&mut bytes, extent.offset.into())?;
            Ok((Extent::of(&bytes, extent.offset as usize) == extent).then_some(bytes))
        })
        .await
    }

    /// Deletes a blob that nothing names, unless an entry may still come for it, or it was used within `grace`. Whether it is gone.
    /// Blocks.
    pub(super) fn collect(&self, id: BlobId, collected: Revision, grace: Duration) -> io::Result<bool> {
        let mut held = self.lock();
        let is_due = |one: &StoredBlob| one.as_of < collected && one.used.elapsed() >= grace;
        if !held.get(&id).is_none_or(is_due) {
            return Ok(false);
        }
        self.remove(&mut held, id).map(|()| true)
    }

    fn remove(&self, held: &mut BTreeMap<BlobId, StoredBlob>, id: BlobId) -> io::Result<()> {
        match fs::remove_file(self.path(id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.forget(held, id);
        Ok(())
    }

    fn forget(&self, held: &mut BTreeMap<BlobId, StoredBlob>, id: BlobId) {
        self.bytes
            .fetch_sub(held.remove(&id).map_or(0, |one| one.bytes), Ordering::Relaxed);
    }
}
