//! Finds out which managers have a blob, and records in the state when none has.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use super::{Blobs, store::blocking};
use crate::{
    command::{CheckpointCommand, Command, Principal},
    model::{Blob, ManagerId},
};

/// The most losses that one log entry records, and the most that it clears.
const PER_ENTRY: usize = 100;

impl Blobs {
    /// Whether each manager, including this one, has an intact copy; `None` for one that did not answer.
    async fn copies(&self, blob: Blob) -> BTreeMap<ManagerId, Option<bool>> {
        let others = self.peers.others().into_keys();
        let others = join_all(others.map(|id| async move { (id, self.has_copy(id, blob).await) })).await;
        let here = self.store.verified(blob).await.ok().map(|file| file.is_some());
        others
            .into_iter()
            .chain([(self.consensus.status().id, here)])
            .collect()
    }

    /// Whether every manager confirms that it has no intact copy. Waits up to 10 s for an unreachable manager.
    pub async fn is_lost(&self, blob: Blob) -> bool {
        self.copies(blob).await.values().all(|has| *has == Some(false))
    }

    /// Whether a majority of the managers confirms that it has no intact copy, and no manager reports one. Every blob was
    /// stored on a majority, so a network failure alone cannot cause this.
    pub async fn is_lost_on_majority(&self, blob: Blob) -> bool {
        let copies = self.copies(blob).await;
        let count = |answer| copies.values().filter(|has| **has == Some(answer)).count();
        let is_gone = count(true) == 0 && count(false) > copies.len() / 2;
        // A blob that is no longer needed may have been collected instead.
        is_gone
            && self
                .consensus
                .read()
                .await
                .is_ok_and(|state| state.names_blob(blob.id))
    }

    /// On the leader, records which of the `unavailable` blobs are lost, and clears outdated records. Returns whether there
    /// are records, which a later call may have to clear.
    pub(super) async fn record_losses(&self, unavailable: &[Blob]) -> bool {
        let state = self.consensus.state();
        let has_records = state.lost_blobs().next().is_some();
        if self.consensus.leader() != Some(self.peers.me().id) {
            return has_records;
        }
        let cleared = state
            .lost_blobs()
            .filter(|id| self.store.has(*id) || !state.names_blob(*id));
        let cleared: Vec<_> = cleared.take(PER_ENTRY).collect();
        let mut lost = BTreeSet::new();
        for &blob in unavailable {
            if state.is_blob_lost(blob.id) {
                continue;
            }
            let copies = self.copies(blob).await;
            if lost.len() == PER_ENTRY || copies.values().any(Option::is_none) {
                break;
            }
            if copies.values().all(|has| *has == Some(false)) {
                lost.insert(blob.id);
            }
        }
        if lost.is_empty() && cleared.is_empty() {
            return has_records;
        }
        let owners = blocking(move || Ok(state.blob_owners(&|id| lost.contains(&id)))).await;
        let lost = BTreeMap::from_iter(owners.unwrap_or_default())
            .into_iter()
            .collect();
        let command = Command::Checkpoint(CheckpointCommand::RecordLosses { lost, cleared });
        if let Err(error) = self.consensus.propose(Principal::Manager, None, command).await {
            tracing::debug!(%error, "cannot update the list of lost blobs");
        }
        true
    }
}
