//! Receives an operator's archive of a state directory that is too large for one blob, and stages it in chunks.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

use crate::{
    blobs::{BlobError, Blobs, Uploader},
    command::{CheckpointCommand, Command, Principal},
    consensus::Consensus,
    http::Problem,
    model::{Blob, ReplicaId, digest::Digest},
    task::run_blocking,
};

const CHUNK_BYTES: usize = 4 << 20;

/// The number of uploads that are remembered. The least recently used one has to begin again.
const UPLOADS: usize = 8;

/// A replica, and the SHA-256 and size of its archive.
type UploadId = (ReplicaId, Blob);

/// The unfinished uploads of one manager.
#[derive(Default)]
pub struct Uploads(Mutex<VecDeque<(UploadId, Arc<Turn<Upload>>)>>);

impl Uploads {
    /// Begins or continues an upload. Its requests take turns.
    pub async fn resume(&self, id: UploadId) -> OwnedMutexGuard<Upload> {
        let upload = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let found = all
                .iter()
                .find(|(one, _)| *one == id)
                .map(|(_, upload)| upload.clone());
            let upload = found.unwrap_or_else(|| Arc::new(Turn::new(Upload::new(id))));
            // A replica has one list of staged chunks.
            all.retain(|((replica, _), _)| *replica != id.0);
            all.truncate(UPLOADS - 1);
            all.push_front((id, upload.clone()));
            upload
        };
        upload.lock_owned().await
    }
}

/// The progress of one upload.
pub struct Upload {
    id: UploadId,
    staged: Vec<Blob>,
    /// Of the staged chunks.
    digest: Digest,
    buffer: Vec<u8>,
}

impl Upload {
    fn new(id: UploadId) -> Self {
        Self {
            id,
            staged: Vec::new(),
            digest: Digest::default(),
            buffer: Vec::new(),
        }
    }

    pub fn received(&self) -> u64 {
        self.digest.bytes() + self.buffer.len() as u64
    }

    /// Appends the next part. After an error or a cancellation, the upload is as it was.
    ///
    /// # Errors
    /// The part is too long, or a chunk cannot be stored or staged.
    pub async fn append(
        &mut self,
        consensus: &Consensus,
        blobs: &Arc<Blobs>,
        by: &Principal,
        part: &[u8],
    ) -> Result<(), Problem> {
        let (replica, archive) = self.id;
        let left = (archive.bytes - self.received())
            .checked_sub(part.len() as u64)
            .ok_or(BlobError::Mismatch)?;
        if part.is_empty() || left > 0 && self.buffer.len() + part.len() < CHUNK_BYTES {
            self.buffer.extend_from_slice(part);
            return Ok(());
        }
        let (content, mut digest) = (Bytes::from([&self.buffer, part].concat()), self.digest.clone());
        let chunk = blobs.store_bytes(Uploader::Save, content.clone()).await?;
        let stage = CheckpointCommand::StageArchive {
            replica,
            chunk,
            is_first: self.staged.is_empty(),
        };
        consensus
            .propose(by.clone(), None, Command::Checkpoint(stage))
            .await?
            .result?;
        let hashed = run_blocking(move || {
            digest.update(&content);
            digest
        })
        .await;
        self.digest = hashed.map_err(|error| BlobError::Io(io::Error::other(error)))?;
        self.staged.push(chunk.blob);
        self.buffer = Vec::new();
        Ok(())
    }

    /// Returns the chunks of the complete archive. The next request begins a new upload.
    ///
    /// # Errors
    /// `Mismatch`.
    pub fn finish(&mut self) -> Result<Vec<Blob>, BlobError> {
        let Self {
            id: (_, archive),
            staged,
            digest,
            ..
        } = std::mem::replace(self, Self::new(self.id));
        (digest.finish() == archive)
            .then_some(staged)
            .ok_or(BlobError::Mismatch)
    }
}
