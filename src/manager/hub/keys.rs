//! Commits, and reading and replacing states.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::timeout;

use super::{Hub, ops, payload::LOAD_TIMEOUT};
use crate::{
    command::Stored,
    model::{
        Blob, error_chain,
        hub::{
            Commit, CommitResult, Extent, HubCaller, HubError, HubErrorKind, Key, MAX_INLINE_BYTES,
            MAX_LOGGED_STATE_BYTES, OwnerSnapshot, StateValue,
        },
    },
    task::spawn_boxed,
};

fn is_large(state: &StateValue) -> bool {
    state.bytes() > MAX_LOGGED_STATE_BYTES as u64
}

impl Hub {
    pub(super) async fn commit(
        &self,
        caller: &HubCaller,
        mut commit: Box<Commit>,
    ) -> Result<CommitResult, HubError> {
        if commit
            .send
            .chunks(1)
            .any(|post| self.streams.way_of(post).1.is_some())
        {
            return Err(HubErrorKind::Invalid.because(
                "a topic that is stored in JetStream cannot be part of a commit: send the message separately",
            ));
        }
        let posts = commit.send.clone();
        let has_large_payload = posts.iter().any(|post| post.payload.len() > MAX_INLINE_BYTES);
        let mut stored = Vec::new();
        if has_large_payload || commit.state.as_ref().is_some_and(is_large) {
            stored = Box::pin(self.store_blobs(caller, &mut commit)).await?;
        }
        planted!(CommitSplit => {
            let send = std::mem::take(&mut commit.send);
            let (result, _) = self.commits.submit(caller, ops::Commit { commit, stored }).await?;
            if !result.repeated && !send.is_empty() {
                tokio::time::sleep(Duration::from_millis(100)).await;
                self.send(caller, send).await?;
            }
            return Ok(result);
        });
        let (result, _) = self
            .commits
            .submit(caller, ops::Commit { commit, stored })
            .await?;
        self.count_durable(caller, &posts, &result.sent);
        self.show_durable(caller, &posts, &result.sent);
        Ok(result)
    }

    async fn store_blobs(&self, caller: &HubCaller, commit: &mut Commit) -> Result<Vec<Stored>, HubError> {
        // This manager's state may lag behind a delivery, so `look` confirms a refusal with a quorum.
        self.look(|state| state.would_commit(caller, commit)).await?;
        let mut stored = Vec::new();
        if let Some(state) = &mut commit.state {
            stored.extend(self.store_state(state).await?);
        }
        for post in commit
            .send
            .iter_mut()
            .filter(|post| post.payload.len() > MAX_INLINE_BYTES)
        {
            stored.push(self.payloads.store(post).await?);
        }
        Ok(stored)
    }

    /// Moves a state that is too large for the log into a blob of its own.
    ///
    /// # Errors
    /// `Unavailable` if no quorum has stored the blob.
    pub async fn store_state(&self, state: &mut StateValue) -> Result<Option<Stored>, HubError> {
        let (StateValue::Inline(json), true) = (&*state, is_large(state)) else {
            return Ok(None);
        };
        let bytes = Bytes::copy_from_slice(json.as_bytes());
        let extent = Extent::of(&bytes, 0);
        let stored = self.payloads.store_bytes(bytes).await?;
        *state = StateValue::Packed(stored.blob, extent);
        Ok(Some(stored))
    }

    pub(super) async fn read_state(
        &self,
        caller: &HubCaller,
        key: Option<&Key>,
    ) -> Result<OwnerSnapshot, HubError> {
        let mut snapshot = self.consensus.read().await?.read_state(caller, key)?;
        self.load_state(&mut snapshot.state.value).await?;
        // The response does not show them, and a thousand would not fit into a frame.
        snapshot
            .timers
            .iter_mut()
            .for_each(|(_, timer)| timer.payload = None);
        Ok(snapshot)
    }

    /// Replaces a packed state by its JSON.
    ///
    /// # Errors
    /// `Unavailable` if its pack cannot be read now, or is lost.
    pub async fn load_state(&self, state: &mut StateValue) -> Result<(), HubError> {
        self.load_state_within(state, LOAD_TIMEOUT).await
    }

    pub(super) async fn load_state_within(
        &self,
        state: &mut StateValue,
        within: Duration,
    ) -> Result<(), HubError> {
        if let StateValue::Packed(pack, extent) = *state {
            let json = self.read_packed(pack, extent, within).await.map_err(|why| {
                HubErrorKind::Unavailable.because(format!(
                    "cannot read the state: {why}; if this persists, run `quorate cluster health`"
                ))
            })?;
            *state = StateValue::Inline(json);
        }
        Ok(())
    }

    async fn read_packed(&self, pack: Blob, extent: Extent, within: Duration) -> Result<Arc<str>, String> {
        if self.consensus.objects().is_blob_lost(pack.id) {
            return Err("no manager has an intact copy".into());
        }
        // A task lets a transfer from another manager outlive the timeout.
        let blobs = self.blobs.clone();
        let read = spawn_boxed(async move { blobs.read_extent(pack, extent).await });
        let read = timeout(within, read)
            .await
            .map_err(|_| "reading it took too long")?;
        let bytes = read
            .map_err(|why| why.to_string())?
            .map_err(|why| error_chain(&why))?;
        str::from_utf8(&bytes)
            .map(Arc::from)
            .map_err(|why| why.to_string())
    }
}
