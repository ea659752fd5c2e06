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
use crate::model::Blob;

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
        let later = stream::iter(parts).then(move |part| {
            let blobs = blobs.clone();
            async move { blobs.read(part).await.map_err(io::Error::other) }
        });
        let files = stream::iter([Ok(first)]).chain(later);
        Ok(files
            .map_ok(|file| ReaderStream::with_capacity(file, PART))
            .try_flatten()
            .boxed())
    }
}
