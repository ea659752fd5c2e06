//! Gets a new blob onto a quorum of disks.
//!
//! The other managers usually fetch it once it is durable here. A small one travels in the request instead, so that all disks sync it
//! at the same time, as they do with a log entry.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::{BlobError, Blobs, Checksum, Upload, Uploader, fetch::ANSWER};
use crate::{
    model::{Blob, ManagerId, Revision, error_chain},
    peers::{ConnectionKind, PeerRequest, QuestionId, RequestError},
    task::spawn_boxed,
};

/// The largest blob that is sent in a request. Requests to a manager that does not respond stay in memory until they time out.
pub(super) const MAX_PUSHED_BYTES: u64 = 64 << 10;

/// The slowest transfer that is waited for, in bytes a second.
const SLOWEST: u64 = 512 << 10;

/// Gives a manager a small blob. The manager responds once it has synced the blob to disk.
#[derive(Debug, Serialize, Deserialize)]
struct PushRequest {
    blob: Blob,
    as_of: Revision,
    checksum: Checksum,
    content: Bytes,
}

impl PeerRequest for PushRequest {
    const ID: QuestionId = QuestionId(75);
    type Answer = ();
}

/// The requests for copies of one blob. Each is a task, so that it continues after the quorum is reached.
pub(super) struct Copies {
    own: ManagerId,
    voters: BTreeSet<ManagerId>,
    requests: FuturesUnordered<JoinHandle<(ManagerId, Result<(), RequestError>)>>,
}

impl Copies {
    /// Waits until a quorum of voters has the blob. This manager counts, so its own copy must be durable.
    pub(super) async fn await_quorum(mut self) -> Result<(), BlobError> {
        let votes = |id| usize::from(self.voters.contains(&id));
        let (mut have, mut failures) = (votes(self.own), Vec::new());
        while have <= self.voters.len() / 2 {
            match self.requests.next().await {
                Some(Ok((id, Ok(())))) => have += votes(id),
                Some(Ok((id, Err(error)))) => failures.push(format!("manager {id}: {error}")),
                Some(Err(error)) => failures.push(error.to_string()),
                None => return Err(BlobError::NoQuorum(failures.join("; "))),
            }
        }
        Ok(())
    }
}

impl Blobs {
    pub(super) fn answer_pushes(self: &Arc<Self>) {
        self.peers
            .answer(ConnectionKind::BLOBS, self, |blobs, _, request| async move {
                let kept = blobs.take_push(request).await;
                kept.map_err(|error| error_chain(&error))
            });
    }

    /// Sends `request` to all other managers.
    pub(super) fn request_copies<Q>(&self, blob: Blob, request: Q) -> Copies
    where
        Q: PeerRequest<Answer = ()> + Send + Sync + 'static,
    {
        let (status, request) = (self.consensus.status(), Arc::new(request));
        let limit = ANSWER + Duration::from_secs(blob.bytes / SLOWEST);
        let ask = |id: ManagerId| {
            let (peers, request) = (self.peers.clone(), request.clone());
            spawn_boxed(async move {
                (
                    id,
                    peers.ask_on(ConnectionKind::BLOBS, id, &*request, limit).await,
                )
            })
        };
        let voters = status.managers.iter().filter(|(_, one)| one.voter);
        Copies {
            own: status.id,
            voters: voters.map(|(id, _)| *id).collect(),
            requests: self.peers.others().into_keys().map(ask).collect(),
        }
    }

    /// Makes a small blob durable here and on a quorum. Returns the revision that it is kept as of.
    pub(super) async fn push(
        &self,
        upload: Upload,
        (blob, checksum): (Blob, Checksum),
        content: Bytes,
    ) -> Result<Revision, BlobError> {
        let as_of = self.consensus.state().revision();
        let request = PushRequest {
            blob,
            as_of,
            checksum,
            content: content.clone(),
        };
        let copies = self.request_copies(blob, request);
        upload.finish_with(content, checksum, as_of).await?;
        copies.await_quorum().await.map(|()| as_of)
    }

    async fn take_push(&self, request: PushRequest) -> Result<(), BlobError> {
        let PushRequest { blob, as_of, .. } = request;
        if blob.bytes > MAX_PUSHED_BYTES {
            return Err(BlobError::Mismatch);
        }
        // The sender does not wait for a slow disk, so its pushes would otherwise use up the blocking threads here.
        let _permit = self.fetches.acquire().await;
        let upload = self.upload(Uploader::Manager(blob.id), blob).await?;
        upload.finish_with(request.content, request.checksum, as_of).await
    }
}
