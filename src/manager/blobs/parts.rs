//! Reads data that is stored as a sequence of blobs: a bundle, or the chunks of a state directory.

use std::{
    io::{self, SeekFrom},
    sync::Arc,
};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::io::AsyncSeekExt;
use tokio_util::io::ReaderStream;

use super::{BlobError, Blobs, PART};
use crate::{model::Blob, task::spawn_boxed};

impl Blobs {
    /// The bytes of `parts`, from `offset` on. Each part is verified, and fetched if necessary, before its bytes are returned.
    ///
    /// # Errors
    /// As [`Self::read`], for the first part. The stream returns those of later parts.
    pub async fn read_parts(
        self: &Arc<Self>,
        parts: Vec<Blob>,
        mut offset: u64,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, BlobError> {
        let mut parts = parts.into_iter().peekable();
        while let Some(skipped) = parts.next_if(|part| part.bytes <= offset) {
            offset -= skipped.bytes;
        }
        let Some(first) = parts.next() else {
            return Ok(stream::empty().boxed());
        };
        let mut first = self.read(first).await?;
        first.seek(SeekFrom::Start(offset)).await?;
        let blobs = self.clone();
        // The next part is verified while this one is sent. Each has a task, so that a stalled reader cannot suspend a fetch.
        let later = stream::iter(parts)
            .map(move |part| {
                let blobs = blobs.clone();
                spawn_boxed(async move { blobs.read(part).await })
            })
            .buffered(2)
            .map(|joined| match joined {
                Ok(read) => read.map_err(io::Error::other),
                Err(error) => Err(io::Error::other(error)),
            });
        let files = stream::iter([Ok(first)]).chain(later);
        Ok(files
            .map_ok(|file| ReaderStream::with_capacity(file, PART))
            .try_flatten()
            .boxed())
    }
}
