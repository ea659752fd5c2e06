//! Reads ranges of blobs for a reader that verifies them itself, and keeps those blobs while it reads.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
    os::unix::fs::FileExt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{BlobError, Blobs, store::blocking};
use crate::model::{Blob, BlobId};

/// A blob, an offset and a length.
pub(crate) type BlobRange = (Blob, u64, usize);

/// How many readers need each blob.
#[derive(Debug, Default)]
pub(super) struct Readers(Mutex<BTreeMap<BlobId, usize>>);

impl Readers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<BlobId, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn need(&self, id: BlobId) -> bool {
        self.lock().contains_key(&id)
    }
}

/// Keeps this manager from deleting some blobs, even if the state stops naming them.
pub(crate) struct Retained {
    blobs: Arc<Blobs>,
    ids: Vec<BlobId>,
}

impl Drop for Retained {
    fn drop(&mut self) {
        let mut readers = self.blobs.readers.lock();
        for id in &self.ids {
            match readers.entry(*id) {
                Entry::Occupied(last) if *last.get() == 1 => drop(last.remove()),
                entry => drop(entry.and_modify(|count| *count -= 1)),
            }
        }
    }
}

impl Blobs {
    pub(crate) fn retain(self: &Arc<Self>, ids: Vec<BlobId>) -> Retained {
        let mut readers = self.readers.lock();
        ids.iter().for_each(|id| *readers.entry(*id).or_default() += 1);
        Retained {
            blobs: self.clone(),
            ids,
        }
    }

    /// Returns the ranges, concatenated. The blobs are verified only with `verify`, or if one cannot be read.
    pub(crate) async fn read_ranges(
        &self,
        ranges: Arc<[BlobRange]>,
        verify: bool,
    ) -> Result<Vec<u8>, BlobError> {
        let mut suspect: BTreeSet<_> = ranges.iter().map(|(blob, ..)| *blob).collect();
        if !verify {
            for blob in Vec::from_iter(suspect.iter().copied().filter(|blob| !self.store.has(blob.id))) {
                self.fetch(blob).await?;
                suspect.remove(&blob);
            }
            if let Ok(bytes) = self.read_unverified(ranges.clone()).await {
                return Ok(bytes);
            }
        }
        for blob in suspect {
            self.read(blob).await?;
        }
        Ok(self.read_unverified(ranges).await?)
    }

    async fn read_unverified(&self, ranges: Arc<[BlobRange]>) -> io::Result<Vec<u8>> {
        let (store, mut bytes) = (
            self.store.clone(),
            vec![0; ranges.iter().map(|(.., length)| length).sum()],
        );
        blocking(move || {
            let mut at = 0;
            for group in ranges.chunk_by(|one, next| one.0 == next.0) {
                let file = store.file(group[0].0.id)?.ok_or(io::ErrorKind::NotFound)?;
                for (_, offset, length) in group {
                    file.read_exact_at(&mut bytes[at..][..*length], *offset)?;
                    at += length;
                }
            }
            Ok(bytes)
        })
        .await
    }
}
