//! Payloads that are too large for the log. They become blobs on their way in, and bytes again on their way out.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    fs::File,
    io::AsyncReadExt,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};

use super::lock;
use crate::{
    blobs::{BlobError, Blobs, Uploader},
    command::Stored,
    model::{
        Blob, BlobId, error_chain,
        hub::{Delivery, HubError, HubErrorKind, MAX_PAYLOAD_BYTES, OutgoingMessage},
    },
    task::spawn_boxed,
};

/// What the payloads may take that are read from blobs and not passed on yet, in bytes.
const LOADED_BYTES: usize = 16 * MAX_PAYLOAD_BYTES;

/// The longest that a call waits for a payload.
pub(super) const LOAD_TIMEOUT: Duration = Duration::from_secs(4);

/// Why a payload was not loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    /// Every manager has answered that it has no intact copy.
    #[error("the payload is lost: no manager has an intact copy of this message's data")]
    Lost,
    /// A later attempt may succeed.
    #[error(transparent)]
    Unavailable(#[from] HubError),
}

impl From<LoadError> for HubError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Lost => HubErrorKind::NotFound.because(error.to_string()),
            LoadError::Unavailable(why) => why,
        }
    }
}

/// A payload, with its share of [`LOADED_BYTES`].
struct Loaded(
    Vec<u8>,
    #[expect(dead_code, reason = "it is given back by its drop")] OwnedSemaphorePermit,
);

impl AsRef<[u8]> for Loaded {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[derive(Debug)]
pub(super) struct Payloads {
    blobs: Arc<Blobs>,
    room: Arc<Semaphore>,
    /// The blobs that a background task is opening, and when it started.
    opening: Arc<Mutex<BTreeMap<BlobId, Instant>>>,
}

fn failed(error: impl std::error::Error + 'static) -> HubError {
    let why = error_chain(&error);
    HubErrorKind::Unavailable.because(format!("cannot store or read a large payload right now: {why}"))
}

impl Payloads {
    pub(super) fn new(blobs: Arc<Blobs>) -> Self {
        let room = Arc::new(Semaphore::new(LOADED_BYTES));
        Self {
            blobs,
            room,
            opening: Arc::default(),
        }
    }

    /// Puts the payload on a quorum of disks, and its name into the post.
    pub(super) async fn store(&self, post: &mut OutgoingMessage) -> Result<Stored, HubError> {
        let stored = self.store_bytes(post.payload.clone()).await?;
        (post.payload, post.blob) = (Bytes::new(), Some(stored.blob));
        Ok(stored)
    }

    /// Stores bytes as a blob on a quorum of disks.
    pub(super) async fn store_bytes(&self, payload: Bytes) -> Result<Stored, HubError> {
        self.blobs
            .store_bytes(Uploader::Hub, payload)
            .await
            .map_err(failed)
    }

    /// Puts the payload back into a message that has a blob in its place.
    pub(super) async fn load(&self, delivery: &mut Delivery, within: Duration) -> Result<(), LoadError> {
        let Some(blob) = delivery.message.post.blob else {
            return Ok(());
        };
        let size = blob.bytes.min(MAX_PAYLOAD_BYTES as u64);
        let read = async {
            let share = self
                .room
                .clone()
                .acquire_many_owned(size as u32)
                .await
                .map_err(failed)?;
            let (file, mut bytes) = (self.open(blob, within).await?, Vec::with_capacity(size as usize));
            file.take(size).read_to_end(&mut bytes).await.map_err(failed)?;
            Ok::<_, LoadError>(Loaded(bytes, share))
        };
        let loaded = timeout(within, read).await.map_err(failed)??;
        let post = &mut Arc::make_mut(&mut delivery.message).post;
        (post.payload, post.blob) = (Bytes::from_owner(loaded), None);
        Ok(())
    }

    /// The first caller starts a task, so that a slow transfer from another manager outlives its timeout. Later callers count
    /// their timeout from the start of that task, so a manager that does not answer is not waited for again and again.
    async fn open(&self, blob: Blob, within: Duration) -> Result<File, LoadError> {
        let blobs = self.blobs.clone();
        let open = async move {
            let error = match blobs.read(blob).await {
                Ok(file) => return Ok(file),
                Err(error) => error,
            };
            let is_lost = matches!(error, BlobError::Missing(_)) && blobs.is_lost(blob).await;
            Err(if is_lost {
                LoadError::Lost
            } else {
                failed(error).into()
            })
        };
        let started = {
            let mut opening = lock(&self.opening);
            let started = opening.get(&blob.id).copied();
            opening.entry(blob.id).or_insert_with(Instant::now);
            started
        };
        if let Some(started) = started {
            return timeout_at(started + within, Box::pin(open))
                .await
                .map_err(failed)?;
        }
        let opening = self.opening.clone();
        let task = spawn_boxed(async move {
            let opened = open.await;
            lock(&opening).remove(&blob.id);
            opened
        });
        task.await.map_err(failed)?
    }
}
