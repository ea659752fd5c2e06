//! Blobs between managers. Whoever lacks one fetches it, part by part; whoever has just taken one asks the others to.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};

use super::{BlobError, Blobs, Upload, Uploader};
use crate::{
    consensus::FetchStatusRequest,
    model::{Blob, ManagerId, Revision, error_chain},
    peers::{ConnectionKind, PeerRequest, QuestionId},
    task::spawn_boxed,
};

/// Blobs that a manager fetches at a time.
pub(super) const AT_ONCE: usize = 8;

/// For one part, or for a small blob.
const ANSWER: Duration = Duration::from_secs(10);

/// The slowest transfer that is waited for, in bytes a second.
const SLOWEST: u64 = 512 << 10;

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
            |blobs, from, ReplicateRequest { blob, as_of }| async move {
                Blob::check_size(blob.bytes)?;
                let kept = blobs.fetch_from(&[from], blob, as_of).await;
                kept.map_err(|error| error_chain(&error))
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
        let (status, as_of) = (self.consensus.status(), self.consensus.state().revision());
        if !self.store.note_pin(blob.id, as_of) {
            return Err(BlobError::Missing(blob.id));
        }
        let votes = |id| usize::from(status.managers.get(&id).is_some_and(|one| one.voter));
        let voters: usize = status.managers.keys().map(|id| votes(*id)).sum();
        let limit = ANSWER + Duration::from_secs(blob.bytes / SLOWEST);
        // Tasks of their own: those that are not waited for go on.
        let ask = |id: ManagerId| {
            let peers = self.peers.clone();
            spawn_boxed(async move {
                (
                    id,
                    peers
                        .ask_on(
                            ConnectionKind::BLOBS,
                            id,
                            &ReplicateRequest { blob, as_of },
                            limit,
                        )
                        .await,
                )
            })
        };
        let mut asked: FuturesUnordered<_> = self.peers.others().into_keys().map(ask).collect();
        let (mut have, mut failures) = (votes(status.id), Vec::new());
        while have <= voters / 2 {
            match asked.next().await {
                Some(Ok((id, Ok(())))) => have += votes(id),
                Some(Ok((id, Err(error)))) => failures.push(format!("manager {id}: {error}")),
                Some(Err(error)) => failures.push(error.to_string()),
                None => return Err(BlobError::NoQuorum(failures.join("; "))),
            }
        }
        Ok(as_of)
    }

    /// Fetches a blob that the state names. The leader has most to do, and is asked after the others, unless it was the last one to help.
    pub(super) async fn fetch(&self, blob: Blob) -> Result<(), BlobError> {
        let (leader, helpful) = (self.consensus.leader(), self.helpful.load(Ordering::Relaxed));
        let mut others = Vec::from_iter(self.peers.others().into_keys());
        others.sort_by_key(|id| (*id != helpful, Some(*id) == leader));
        self.fetch_from(&others, blob, self.consensus.objects().revision())
            .await
    }

    async fn fetch_from(&self, managers: &[ManagerId], blob: Blob, as_of: Revision) -> Result<(), BlobError> {
        // It is never closed.
        let _place = self.fetches.acquire().await;
        for &manager in managers {
            let mut upload = self.upload(Uploader::Manager(blob.id), blob).await?;
            // Whoever had the turn before may have fetched it.
            if self.store.pin(blob, as_of).await? {
                return Ok(());
            }
            if self.pull(manager, &mut upload, blob).await? {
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
        while upload.left() > 0 {
            let offset = upload.received();
            match self
                .peers
                .ask_on(
                    ConnectionKind::BLOB_PARTS,
                    manager,
                    &PartRequest { blob, offset },
                    ANSWER,
                )
                .await
            {
                Ok(Some(part)) if (1..=upload.left()).contains(&(part.len() as u64)) => {
                    upload.write(part).await?
                }
                Ok(_) => return Ok(false),
                Err(error) => {
                    tracing::debug!(manager, blob = %blob.id, %error, "cannot fetch a part of a blob");
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
