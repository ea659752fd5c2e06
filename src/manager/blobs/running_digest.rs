//! Computes the SHA-256 of a bundle while its parts are uploaded, so that the last request does not have to read all of them.
//!
//! The digests are only a cache in this manager's memory. Each lists the parts that it covers, and is used only if the upload
//! begins with exactly those. Any manager can therefore complete any upload.

use std::{
    collections::VecDeque,
    io::Read,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;

use super::{BlobError, Blobs, store::blocking};
use crate::model::{Blob, BundleId, digest::Digest};

/// The number of uploads whose digests are kept. The least recently used one is dropped.
const UPLOADS: usize = 16;

/// The most parts that are hashed during one request, except the last. This bounds the delay when an upload is resumed.
const PARTS_PER_REQUEST: usize = 8;

/// The digest of the first parts of an upload.
#[derive(Default)]
pub(super) struct RunningDigest {
    parts: Vec<Blob>,
    digest: Digest,
}

impl RunningDigest {
    /// Returns the parts that are still to be hashed. It starts over if `parts` do not begin with those that it covers.
    pub(super) fn remaining<'a>(&mut self, parts: &'a [Blob]) -> &'a [Blob] {
        if !parts.starts_with(&self.parts) {
            *self = Self::default();
        }
        &parts[self.parts.len()..]
    }

    /// Adds the next part. Safe to cancel.
    pub(super) async fn add(
        &mut self,
        part: Blob,
        content: impl Read + Send + 'static,
    ) -> Result<(), BlobError> {
        self.digest = self.followed_by(content).await?;
        self.parts.push(part);
        Ok(())
    }

    pub(super) async fn followed_by(&self, content: impl Read + Send + 'static) -> Result<Digest, BlobError> {
        let mut digest = self.digest.clone();
        Ok(blocking(move || digest.read_to_end(content).map(|()| digest)).await?)
    }
}

type Shared = Arc<tokio::sync::Mutex<RunningDigest>>;

/// The digests of the latest uploads.
#[derive(Default)]
pub(super) struct RunningDigests(Mutex<VecDeque<(BundleId, Shared)>>);

impl std::fmt::Debug for RunningDigests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunningDigests").finish_non_exhaustive()
    }
}

impl RunningDigests {
    fn of(&self, upload: BundleId) -> Shared {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = all.iter().position(|(id, _)| *id == upload);
        let (_, digest) = found
            .and_then(|at| all.remove(at))
            .unwrap_or_else(|| (upload, Shared::default()));
        all.push_front((upload, digest.clone()));
        all.truncate(UPLOADS);
        digest
    }
}

impl Blobs {
    /// Advances the digest of an upload over some of its stored `parts`. It stops at a part that this manager cannot read.
    pub async fn advance_digest(&self, upload: BundleId, parts: &[Blob]) {
        let mut running = self.running_digests.of(upload).lock_owned().await;
        // A concurrent request has seen more of the parts.
        if running.parts.starts_with(parts) {
            return;
        }
        for part in running.remaining(parts).iter().take(PARTS_PER_REQUEST) {
            let Ok(Some(file)) = self.store.verified(*part).await else {
                return;
            };
            if running.add(*part, file).await.is_err() {
                return;
            }
        }
    }

    /// The SHA-256 and the size of an upload's stored `parts`, followed by `last`.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn final_digest(
        &self,
        upload: BundleId,
        parts: &[Blob],
        last: Bytes,
    ) -> Result<Blob, BlobError> {
        let mut running = self.running_digests.of(upload).lock_owned().await;
        for part in running.remaining(parts) {
            let file = self.read(*part).await?.into_std().await;
            running.add(*part, file).await?;
        }
        Ok(running.followed_by(std::io::Cursor::new(last)).await?.finish())
    }
}
