//! Payloads that are too large for the log. They become blobs on their way in, and bytes again on their way out.

use std::sync::Arc;

use bytes::Bytes;
use tokio::{
    io::AsyncReadExt,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::spawn_blocking,
    time::timeout,
};

use crate::{
    blobs::{Blobs, Uploader},
    consensus::DEADLINE,
    model::{
        Revision, digest,
        hub::{Delivery, HubError, HubErrorKind, MAX_PAYLOAD_BYTES, Post},
        with_causes,
    },
};

/// What the payloads may take that are read from blobs and not passed on yet, in bytes.
const LOADED_BYTES: usize = 16 * MAX_PAYLOAD_BYTES;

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
}

fn failed(error: impl std::error::Error + 'static) -> HubError {
    let why = with_causes(&error);
    HubErrorKind::Unavailable.because(format!("a large payload can't be stored or read now: {why}"))
}

impl Payloads {
    pub(super) fn new(blobs: Arc<Blobs>) -> Self {
        let room = Arc::new(Semaphore::new(LOADED_BYTES));
        Self { blobs, room }
    }

    /// Puts the payload on a quorum of disks, and its name into the post. Gives the revision as of which it is kept.
    pub(super) async fn store(&self, post: &mut Post) -> Result<Revision, HubError> {
        let bytes = post.payload.clone();
        let blob = spawn_blocking(move || digest::of(&*bytes))
            .await
            .map_err(failed)?
            .map_err(failed)?;
        let mut upload = self
            .blobs
            .upload(Uploader::Hub(blob.id), blob)
            .await
            .map_err(failed)?;
        // No more than the payload has.
        let rest = post.payload.slice(upload.received() as usize..);
        upload.write(rest).await.map_err(failed)?;
        let stored = self.blobs.store(upload).await.map_err(failed)?;
        (post.payload, post.blob) = (Bytes::new(), Some(blob));
        Ok(stored.as_of)
    }

    /// Puts the payload back into a message that has a blob in its place.
    pub(super) async fn load(&self, delivery: &mut Delivery) -> Result<(), HubError> {
        let Some(blob) = delivery.message.post.blob else {
            return Ok(());
        };
        let size = blob.bytes.min(MAX_PAYLOAD_BYTES as u64);
        let share = timeout(DEADLINE, self.room.clone().acquire_many_owned(size as u32)).await;
        let share = share.map_err(failed)?.map_err(failed)?;
        let mut bytes = Vec::with_capacity(size as usize);
        let file = self.blobs.read(blob).await.map_err(failed)?;
        file.take(size).read_to_end(&mut bytes).await.map_err(failed)?;
        let post = &mut Arc::make_mut(&mut delivery.message).post;
        (post.payload, post.blob) = (Bytes::from_owner(Loaded(bytes, share)), None);
        Ok(())
    }
}
