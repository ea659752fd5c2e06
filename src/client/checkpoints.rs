//! Checkpoints, whose transfers go on where they broke off, and snapshots of the cluster.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{Method, Response};
use tokio::time::timeout;

use super::{
    Client, ClientError, Condition, Page,
    request::{
        lenient::decode,
        send::{Outgoing, chain, refused},
    },
    resources::at,
    types::{Changed, CheckpointView, List, Received, RestoreRequest, RestoreView, SavedFiles},
};
use crate::model::{Blob, Revision, digest::Digest};

/// The first part of an upload. The answer to it says how large the others may be.
const FIRST_PART: usize = 1 << 10;

/// A manager may have to copy the largest checkpoint from or to another one before it answers, over a slow way.
const COPIED: Duration = Duration::from_secs(150);

/// How often in a row a transfer may get no further.
pub(super) const STALLS: usize = 8;

/// The body of an answer, as it comes.
#[derive(Debug)]
pub struct Download(Response);

impl Download {
    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// When it breaks off.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let next = timeout(COPIED, self.0.chunk()).await;
        let next = next.map_err(|_| ClientError::Unavailable("the download stalled".into()))?;
        next.map_err(|error| ClientError::Unavailable(chain(&error)))
    }
}

/// A file or directory in a save.
#[derive(Debug, Clone, Copy)]
pub struct SavePath<'a> {
    pub agent: &'a str,
    pub replica: Option<u32>,
    /// The save, as in [`RestoreRequest::to`]. It defaults to the latest one.
    pub at: Option<&'a str>,
    /// It defaults to the whole save.
    pub path: Option<&'a str>,
}

impl SavePath<'_> {
    fn request(self, resource: &str) -> Outgoing {
        let request = Outgoing {
            // The manager has to read the save's list of files first.
            within: COPIED,
            ..Outgoing::read(format!("{}/{resource}", at("agents", self.agent)))
        };
        request
            .query("replica", self.replica)
            .query("at", self.at)
            .query("path", self.path)
    }
}

fn path(agent: &str) -> String {
    format!("{}/checkpoints", at("agents", agent))
}

fn blob_of(bytes: &[u8]) -> Blob {
    let mut digest = Digest::default();
    digest.update(bytes);
    digest.finish()
}

/// How long a manager may take to have so many bytes copied.
pub(super) fn time_for(bytes: u64) -> Duration {
    Duration::from_secs(bytes >> 19).min(COPIED)
}

impl Client {
    /// The checkpoints of all replicas of an agent, oldest first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn checkpoints(&self, agent: &str, page: &Page) -> Result<List<CheckpointView>, ClientError> {
        self.json(page.on(Outgoing::read(path(agent)))).await
    }

    /// As [`Self::checkpoints`], but the manager does not read state directories to compute their `sha256`.
    pub async fn checkpoints_without_digests(
        &self,
        agent: &str,
        page: &Page,
    ) -> Result<List<CheckpointView>, ClientError> {
        self.json(page.on(Outgoing::read(path(agent)).query("digests", Some(false))))
            .await
    }

    /// The bytes of a checkpoint, verified. `progress` hears how many have come.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn read_checkpoint(
        &self,
        agent: &str,
        which: &CheckpointView,
        progress: impl Fn(u64),
    ) -> Result<Bytes, ClientError> {
        let mut bytes = Vec::new();
        let collect = |part: Bytes| {
            bytes.extend_from_slice(&part);
            progress(bytes.len() as u64);
            Ok::<_, ClientError>(())
        };
        self.stream_checkpoint(agent, which, collect).await?;
        Ok(bytes.into())
    }

    /// Passes the bytes of a checkpoint to `sink` as they arrive. They are verified only when this returns `Ok`.
    ///
    /// # Errors
    /// [`ClientError`], or the error of `sink`.
    pub async fn stream_checkpoint<E: From<ClientError>>(
        &self,
        agent: &str,
        which: &CheckpointView,
        mut sink: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut digest, mut stalls) = (Digest::default(), 0);
        while digest.bytes() < which.bytes && stalls < STALLS {
            let request = Outgoing {
                within: time_for(which.bytes),
                ..Outgoing::read(format!("{}/{}", path(agent), which.version))
            };
            let mut download = self
                .download(request.query("offset", Some(digest.bytes())))
                .await?;
            stalls += 1;
            while let Ok(Some(part)) = download.next().await
                && digest.bytes() + part.len() as u64 <= which.bytes
            {
                digest.update(&part);
                sink(part)?;
                stalls = 0;
            }
        }
        // The manager verifies each block of a state directory, whose digest may not be listed.
        let Blob { id, bytes } = digest.finish();
        if bytes != which.bytes || !(which.sha256.is_empty() || id.to_string() == which.sha256) {
            let corrupt = "the downloaded checkpoint is corrupt or incomplete";
            return Err(ClientError::Answer(corrupt.into()).into());
        }
        Ok(())
    }

    /// Gives a replica that has no placement another latest checkpoint. `progress` hears how many bytes a manager has.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn put_checkpoint(
        &self,
        (agent, replica): (&str, u32),
        bytes: Bytes,
        condition: Condition,
        progress: impl Fn(u64),
    ) -> Result<CheckpointView, ClientError> {
        let read = |offset, size| Ok(bytes.slice(offset as usize..offset as usize + size));
        self.upload_checkpoint((agent, replica), blob_of(&bytes), read, condition, progress)
            .await
    }

    /// As [`Self::put_checkpoint`], for data that need not fit into memory. `read` returns the part with an offset and a size.
    pub async fn upload_checkpoint(
        &self,
        (agent, replica): (&str, u32),
        blob: Blob,
        read: impl Fn(u64, usize) -> std::io::Result<Bytes>,
        condition: Condition,
        progress: impl Fn(u64),
    ) -> Result<CheckpointView, ClientError> {
        let (mut offset, mut size, mut stalls) = (0, FIRST_PART, 0);
        while stalls < STALLS {
            let part = read(offset, (blob.bytes - offset).min(size as u64) as usize);
            let request = Outgoing {
                body: part
                    .map_err(|error| ClientError::Setup(format!("cannot read the checkpoint: {error}")))?,
                within: time_for(blob.bytes),
                ..Outgoing::write(Method::POST, path(agent))
            };
            let request = request
                .query("allow", self.allow.as_ref())
                .query("replica", Some(replica))
                .query("offset", Some(offset));
            let request = request
                .query("sha256", Some(blob.id))
                .query("size", Some(blob.bytes));
            let answer = self.call(condition.on(request)).await?;
            let unread =
                |error: serde_json::Error| ClientError::Unknown(format!("invalid response: {error}"));
            if answer.status != 202 {
                return decode(&answer.body).map_err(unread);
            }
            let Received { received, max_part } = decode(&answer.body).map_err(unread)?;
            // Another manager has answered, which has got less.
            stalls += usize::from(received <= offset);
            (offset, size) = (received.min(blob.bytes), max_part.min(1 << 20));
            progress(received);
        }
        Err(ClientError::Unavailable(
            "no manager stayed available long enough to receive the whole checkpoint".into(),
        ))
    }

    /// Restarts a replica from an earlier save. It does not wait for the restart.
    pub async fn restore_agent(
        &self,
        agent: &str,
        request: &RestoreRequest,
    ) -> Result<RestoreView, ClientError> {
        let path = format!("{}/restore", at("agents", agent));
        self.json(Outgoing::write(Method::POST, path).json(request)?)
            .await
    }

    /// One page of the entries at and below a path in a save.
    pub async fn saved_files(&self, which: SavePath<'_>, page: &Page) -> Result<SavedFiles, ClientError> {
        self.json(page.on(which.request("files"))).await
    }

    /// Passes a saved file, or a tar archive of a directory, to `sink`. Returns the save's version. The manager verifies each block.
    pub async fn stream_saved_file<E: From<ClientError>>(
        &self,
        which: SavePath<'_>,
        mut sink: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<Revision, E> {
        let (mut version, mut received, mut stalls) = (None::<String>, 0, 0);
        while stalls < STALLS {
            // A resumed download must read the same save.
            let at = version.as_deref().or(which.at);
            let request = SavePath { at, ..which }.request("files/content");
            let mut download = self.download(request.query("offset", Some(received))).await?;
            let tag = download.0.headers().get(reqwest::header::ETAG);
            let number = tag.and_then(|tag| tag.to_str().ok()?.trim_matches('"').parse::<Revision>().ok());
            let number = number.ok_or_else(|| ClientError::Answer("the download has no version".into()))?;
            (version, stalls) = (Some(number.to_string()), stalls + 1);
            while let Ok(part) = download.next().await {
                // A body that is shorter than its announced length ends with an error.
                let Some(part) = part else { return Ok(number) };
                (received, stalls) = (received + part.len() as u64, 0);
                sink(part)?;
            }
        }
        Err(ClientError::Unavailable("the download keeps breaking off".into()).into())
    }

    /// Deletes a checkpoint.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_checkpoint(&self, agent: &str, version: Revision) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(
            Method::DELETE,
            format!("{}/{version}", path(agent)),
        ))
        .await
    }

    /// The cluster's keys, its state and its checkpoints, not sealed, in the form of `backup`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn snapshot(&self) -> Result<Download, ClientError> {
        let request = Outgoing {
            method: Method::POST,
            ..Outgoing::read("/api/v1/cluster/snapshot")
        };
        self.download(request).await
    }

    pub(super) async fn download(&self, request: Outgoing) -> Result<Download, ClientError> {
        let response = self.send(&request).await?;
        match response.status().is_success() {
            true => Ok(Download(response)),
            false => Err(refused(response).await),
        }
    }
}
