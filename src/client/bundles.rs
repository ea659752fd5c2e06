//! Uploads and downloads bundles.

use std::{io::SeekFrom, path::Path};

use bytes::Bytes;
use reqwest::Method;
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncSeekExt},
};

use super::{
    Client, ClientError, Download,
    checkpoints::{STALLS, time_for},
    request::send::Outgoing,
    types::BundleView,
};
use crate::model::{Blob, BundleId};

/// The largest part that is sent, whatever the managers allow.
const MAX_PART: usize = 4 << 20;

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
        let mut file = File::open(file).await?;
        let mut view = self.upload_part(whole, 0, Bytes::new()).await?;
        let (mut sent, mut furthest, mut stalls) = (0, view.received, 0);
        while !view.complete {
            if stalls == STALLS {
                return Err(
                    ClientError::Unavailable("the upload of a bundle makes no progress".into()).into(),
                );
            }
            progress(view.received);
            let size = whole
                .bytes
                .saturating_sub(view.received)
                .min(view.max_part.min(MAX_PART) as u64);
            let mut part = vec![0; size as usize];
            file.seek(SeekFrom::Start(view.received)).await?;
            file.read_exact(&mut part).await?;
            view = self.upload_part(whole, view.received, part.into()).await?;
            sent += size;
            stalls = if view.received > furthest { 0 } else { stalls + 1 };
            furthest = furthest.max(view.received);
        }
        progress(whole.bytes);
        Ok(sent)
    }

    async fn upload_part(&self, whole: Blob, offset: u64, part: Bytes) -> Result<BundleView, ClientError> {
        // The manager reads the whole bundle to verify it before it accepts the last part.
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
