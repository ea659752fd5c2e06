//! Uploads and downloads bundles.

use std::{
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use reqwest::Method;

use super::{
    Client, ClientError, Download,
    checkpoints::{STALLS, time_for},
    request::send::Outgoing,
    types::BundleView,
};
use crate::model::{Blob, BundleId};

/// The largest part that is sent, whatever the managers allow.
const MAX_PART: usize = 4 << 20;

/// How many parts of an upload are in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Window {
    /// One, until the link has proved to be fast. On a slow link, parts that share it would time out.
    Probing,
    /// Several, so that the managers store one while the next is sent.
    Pipelined,
    /// One, for the rest of the upload: the link has become slow, or the manager ignores parts that arrive early.
    Serial,
}

impl Window {
    fn parts(self) -> usize {
        if self == Self::Pipelined { 4 } else { 1 }
    }

    /// The window after a response that came `interval` after the previous one.
    fn after(self, was_stored: bool, interval: Duration) -> Self {
        match self {
            Self::Probing if was_stored && interval < Duration::from_millis(500) => Self::Pipelined,
            Self::Pipelined if !was_stored || interval > Duration::from_secs(2) => Self::Serial,
            same => same,
        }
    }
}

fn may_be_timeout(error: &ClientError) -> bool {
    matches!(error.status(), None | Some(408 | 504))
}

fn path(id: BundleId) -> String {
    format!("/api/v1/bundles/{id}")
}

/// Why a bundle was not uploaded.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The archive cannot be read.
    #[error("cannot read the bundle's archive")]
    Read(#[from] std::io::Error),
    /// A request failed.
    #[error(transparent)]
    Request(#[from] ClientError),
}

impl Client {
    /// A bundle, and the progress of its upload.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn bundle(&self, id: BundleId) -> Result<BundleView, ClientError> {
        self.json(Outgoing::read(path(id))).await
    }

    /// The archive of a bundle. The caller verifies it.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn download_bundle(&self, id: BundleId) -> Result<Download, ClientError> {
        self.download(Outgoing::read(format!("{}/content", path(id))))
            .await
    }

    /// Uploads the part of the archive `file` that the cluster lacks, and returns the number of bytes sent. `whole` is the
    /// file's SHA-256 and size. `progress` is called with the number of bytes that the cluster has.
    ///
    /// # Errors
    /// [`UploadError`]. The next upload resumes where this one stopped.
    pub async fn upload_bundle(
        &self,
        file: &Path,
        whole: Blob,
        progress: impl Fn(u64),
    ) -> Result<u64, UploadError> {
        let file = Arc::new(tokio::fs::File::open(file).await?.into_std().await);
        self.upload_open_bundle(file, whole, progress).await
    }

    /// Like [`Self::upload_bundle`], for an open file, which may have no name.
    pub async fn upload_open_bundle(
        &self,
        file: Arc<std::fs::File>,
        whole: Blob,
        progress: impl Fn(u64),
    ) -> Result<u64, UploadError> {
        let mut view = self.upload_part(whole, 0, Bytes::new()).await?;
        let (mut sent, mut furthest, mut stalls, mut window) = (0, view.received, 0, Window::Probing);
        while !view.complete {
            if stalls >= STALLS {
                return Err(
                    ClientError::Unavailable("the upload of a bundle makes no progress".into()).into(),
                );
            }
            progress(view.received);
            let (size, from, in_use) = (view.max_part.clamp(1, MAX_PART), view.received, window);
            let offsets = (from..whole.bytes.max(from.saturating_add(1))).step_by(size);
            let requests = stream::iter(offsets).map(|offset| {
                let length = whole.bytes.saturating_sub(offset).min(size as u64);
                sent += length;
                self.upload_from(file.clone(), whole, offset, length)
            });
            let mut responses = std::pin::pin!(requests.buffered(in_use.parts()));
            let mut previous = Instant::now();
            while let Some(response) = responses.next().await {
                let (end, latest) = match response {
                    // The parts may have timed out only because they shared the link.
                    Err(UploadError::Request(error))
                        if in_use == Window::Pipelined && may_be_timeout(&error) =>
                    {
                        window = Window::Serial;
                        break;
                    }
                    response => response?,
                };
                view = latest;
                stalls = if view.received > furthest { 0 } else { stalls + 1 };
                furthest = furthest.max(view.received);
                window = window.after(view.received >= end, previous.elapsed());
                previous = Instant::now();
                // The response may include the other parts that are in flight.
                let expected = end..=end + (size * (in_use.parts() - 1)) as u64;
                if window != in_use || !expected.contains(&view.received) {
                    break;
                }
                progress(furthest);
            }
        }
        progress(whole.bytes);
        Ok(sent)
    }

    /// Sends a part of a file. Returns the offset of the part's end, and the response.
    async fn upload_from(
        &self,
        file: Arc<std::fs::File>,
        whole: Blob,
        offset: u64,
        length: u64,
    ) -> Result<(u64, BundleView), UploadError> {
        let read = tokio::task::spawn_blocking(move || {
            let mut part = vec![0; length as usize];
            file.read_exact_at(&mut part, offset).map(|()| part)
        });
        let part = read.await.map_err(std::io::Error::other)??;
        let view = self.upload_part(whole, offset, part.into()).await?;
        Ok((offset + length, view))
    }

    async fn upload_part(&self, whole: Blob, offset: u64, part: Bytes) -> Result<BundleView, ClientError> {
        // The manager may have to read the whole bundle to verify it before it accepts the last part.
        let is_last = offset + part.len() as u64 == whole.bytes;
        let request = Outgoing {
            method: Method::POST,
            within: time_for(8 * part.len() as u64 + if is_last { whole.bytes } else { 0 }),
            body: part,
            ..Outgoing::read(path(BundleId(whole.id)))
        };
        self.json(
            request
                .query("size", Some(whole.bytes))
                .query("offset", Some(offset)),
        )
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::{Window::*, *};

    #[test]
    fn parts_are_pipelined_only_on_a_fast_link_to_a_manager_that_stores_them() {
        let [fast, slow] = [100, 3_000].map(Duration::from_millis);
        assert_eq!(Probing.after(true, slow), Probing);
        assert_eq!(Probing.after(false, fast), Probing);
        assert_eq!(Probing.after(true, fast), Pipelined);
        assert_eq!(Pipelined.after(true, fast), Pipelined);
        assert_eq!(Pipelined.after(false, fast), Serial);
        assert_eq!(Pipelined.after(true, slow), Serial);
        assert_eq!(Serial.after(true, fast), Serial);
    }
}
