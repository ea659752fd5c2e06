//! Finds out which managers have a blob.

use std::collections::BTreeMap;

use futures::future::join_all;

use super::Blobs;
use crate::model::{Blob, ManagerId};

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
}
