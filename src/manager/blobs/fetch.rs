//! Blobs between managers. Whoever lacks one fetches it, part by part; whoever has just taken one asks the others to.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{BlobError, Blobs, Checksum, PART, Upload, Uploader};
use crate::{
    consensus::FetchStatusRequest,
    model::{Blob, ManagerId, Revision, error_chain},
    peers::{ConnectionKind, PeerRequest, QuestionId},
};

/// Blobs that a manager fetches at a time.
pub(super) const AT_ONCE: usize = 8;

/// For one part, or for a small blob.
pub(super) const ANSWER: Duration = Duration::from_secs(10);

/// The most parts of one blob that are requested together.
const WINDOW: u64 = 3;

/// Parts are requested together only after an answer within this time. On a slow link they would time out.
const PROMPT: Duration = Duration::from_millis(500);

/// Tells a manager to fetch a blob from the sender. The manager responds once it has synced the blob to disk.
#[derive(Debug, Serialize, Deserialize)]
struct ReplicateRequest {
    blob: Blob,
    as_of: Revision,
}

impl PeerRequest for ReplicateRequest {
    const ID: QuestionId = QuestionId(70);
    type Answer = ();
}

/// The same, with the checksum that spares the manager the SHA-256.
#[derive(Debug, Serialize, Deserialize)]
struct ReplicateVerifiedRequest(ReplicateRequest, Checksum);

impl PeerRequest for ReplicateVerifiedRequest {
    const ID: QuestionId = QuestionId(74);
    type Answer = ();
}

/// Requests the next part of a blob. A manager that does not have the blob returns no data.
#[derive(Debug, Serialize, Deserialize)]
struct PartRequest {
    blob: Blob,
    offset: u64,
}

impl PeerRequest for PartRequest {
    const ID: QuestionId = QuestionId(71);
    type Answer = Option<Bytes>;
}

impl Blobs {
    pub(super) fn answer_peers(self: &Arc<Self>) {
        self.peers.answer(
            ConnectionKind::BLOB_PARTS,
            self,
            |blobs, _, FetchStatusRequest| async move { blobs.is_fetching().await },
        );
        self.peers.answer(
            ConnectionKind::BLOBS,
            self,
|blobs, from, request: ReplicateRequest| async move { blobs.take_copy(from, request, None).await });
        self.peers.answer(
            ConnectionKind::BLOBS,
            self,
            |blobs, from, ReplicateVerifiedRequest(request, checksum)| async move {
                blobs.take_copy(from, request, Some(checksum)).await
            },
        );
        self.peers.answer(
            ConnectionKind::BLOB_PARTS,
            self,
            |blobs, _, PartRequest { blob, offset }| async move {
                blobs
                    .store
                    .part(blob, offset)
                    .await
                    .map_err(|error| error.to_string())
            },
        );
    }

    async fn take_copy(
        &self,
        from: ManagerId,
        request: ReplicateRequest,
        checksum: Option<Checksum>,
    ) -> Result<(), String> {
        Blob::check_size(request.blob.bytes)?;
        let kept = self
            .fetch_from(&[from], request.blob, request.as_of, checksum)
            .await;
        kept.map_err(|error| error_chain(&error))
    }

    /// Whether the state of now names blobs that are not here, and that somebody may have.
    async fn is_fetching(&self) -> Result<bool, String> {
        let state = self.consensus.read().await.map_err(|error| error.to_string())?;
        let here = self.store.ids();
        let lacks = state.blobs().any(|blob| here.binary_search(&blob.id).is_err());
        Ok(lacks && !self.stuck.load(Ordering::Relaxed))
    }

    /// Has the others fetch a blob that this manager has just stored, and waits for a quorum of voters. Gives the revision that they
    /// keep it as of.
    pub(super) async fn replicate(self: &Arc<Self>, blob: Blob) -> Result<Revision, BlobError> {
        let as_of = self.consensus.state().revision();
        if !self.store.note_pin(blob.id, as_of) {
            return Err(BlobError::Missing(blob.id));
        }
        let checksum = self.store.checksum(blob.id);
        let request = ReplicateRequest { blob, as_of };
        let copies = match checksum {
            Some(checksum) => self.request_copies(blob, ReplicateVerifiedRequest(request, checksum)),
            None => self.request_copies(blob, request),
        };
        copies.await_quorum().await.map(|()| as_of)
    }

    /// Fetches a blob that the state names. The leader has most to do, and is asked after the others, unless it was the last one to help.
    pub(super) async fn fetch(&self, blob: Blob) -> Result<(), BlobError> {
        let (leader, helpful) = (self.consensus.leader(), self.helpful.load(Ordering::Relaxed));
        let mut others = Vec::from_iter(self.peers.others().into_keys());
        others.sort_by_key(|id| (*id != helpful, Some(*id) == leader));
        self.fetch_from(&others, blob, self.consensus.objects().revision(), None)
            .await
    }

    async fn fetch_from(
        &self,
        managers: &[ManagerId],
        blob: Blob,
        as_of: Revision,
        checksum: Option<Checksum>,
    ) -> Result<(), BlobError> {
        // It is never closed.
        let _place = self.fetches.acquire().await;
        for &manager in managers {
            let mut upload = self.upload(Uploader::Manager(blob.id), blob).await?;
            // Whoever had the turn before may have fetched it.
            if self.store.pin(blob, as_of).await? {
                return Ok(());
            }
            if self.pull(manager, &mut upload, blob).await? {
                upload.checksum = checksum;
                match upload.finish(as_of).await {
                    Err(BlobError::Mismatch) => {
                        tracing::warn!(manager, blob = %blob.id, "a blob fetched from another manager failed verification")
                    }
                    kept => {
                        self.helpful.store(manager, Ordering::Relaxed);
                        return kept.map(drop);
                    }
                }
            }
        }
        Err(BlobError::Missing(blob.id))
    }

    /// Whether another manager has an intact copy of a blob; `None` if it does not answer.
    pub(super) async fn has_copy(&self, manager: ManagerId, blob: Blob) -> Option<bool> {
        let first = PartRequest { blob, offset: 0 };
        let answer = self
            .peers
            .ask_on(ConnectionKind::BLOB_PARTS, manager, &first, ANSWER)
            .await;
        answer.ok().map(|part| part.is_some())
    }

    /// Whether the manager has sent all that was left.
    async fn pull(&self, manager: ManagerId, upload: &mut Upload, blob: Blob) -> Result<bool, BlobError> {
        // The first request goes alone, because the manager may not have an intact copy.
        let mut window = 1;
        while upload.left() > 0 {
            // Each further request borrows an idle place, so at most `AT_ONCE` parts are in flight for all blobs together.
            let further = upload.left().div_ceil(PART as u64).min(window) - 1;
            let places = self.fetches.try_acquire_many(further as u32).ok();
            let count = if places.is_some() { 1 + further } else { 1 };
            let (began, mut requests) = (Instant::now(), Vec::new());
            for number in 0..count {
                requests.push(self.request_part(manager, blob, upload.received() + number * PART as u64));
            }
            let parts = join_all(requests).await;
            window = if began.elapsed() < PROMPT { WINDOW } else { 1 };
            if !append_parts(upload, parts).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn request_part(&self, manager: ManagerId, blob: Blob, offset: u64) -> Option<Bytes> {
        let request = PartRequest { blob, offset };
        let answer = self
            .peers
            .ask_on(ConnectionKind::BLOB_PARTS, manager, &request, ANSWER)
            .await;
        answer.unwrap_or_else(|error| {
            tracing::debug!(manager, blob = %blob.id, %error, "cannot fetch a part of a blob");
            None
        })
    }
}

/// Writes the answers to requests whose offsets were [`PART`] apart. Returns false at the first missing or invalid one.
pub(super) async fn append_parts(upload: &mut Upload, parts: Vec<Option<Bytes>>) -> Result<bool, BlobError> {
    for part in parts {
        let part = part.unwrap_or_default();
        let size = part.len();
        if !(1..=upload.left()).contains(&(size as u64)) {
            return Ok(false);
        }
        upload.write(part).await?;
        // The sender chooses the size. After any other size, the later answers are for the wrong offsets.
        if size != PART {
            break;
        }
    }
    Ok(true)
}
