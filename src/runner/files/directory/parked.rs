//! Keeps the tracker of a stopped replica for a moment, so that a restart neither downloads the list of its files nor reads their stamps.
//!
//! It only saves work. The marker alone decides whether the directory equals a save, and the first cut compares all stamps again.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::Directory;
use crate::{
    files::cut::Tracker,
    model::{AgentSpec, Checkpoint, ReplicaId},
};

/// A tracker holds memory and inotify watches, so it is dropped unless its replica returns within this time.
const KEPT_FOR: Duration = Duration::from_secs(10);

struct Parked {
    save: Checkpoint,
    spec: Arc<AgentSpec>,
    parent: PathBuf,
    tracker: Tracker,
    _expiry: AbortOnDropHandle<()>,
}

/// The trackers of the replicas that have just stopped here.
#[derive(Clone, Default)]
pub(crate) struct ParkedTrackers(Arc<Mutex<BTreeMap<ReplicaId, Parked>>>);

impl ParkedTrackers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Parked>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes a replica's tracker. Returns it if it describes the `cached` save in `parent`, and saves the same files as `spec`.
    pub(super) fn take(
        &self,
        replica: ReplicaId,
        cached: Option<Checkpoint>,
        parent: &Path,
        spec: &AgentSpec,
    ) -> Option<Tracker> {
        let parked = self.lock().remove(&replica)?;
        let has_same_scope = parked.spec.bundles == spec.bundles
            && parked.spec.files == spec.files
            && parked.spec.log_patterns() == spec.log_patterns()
            && parked.spec.checkpoint == spec.checkpoint
            && parked.spec.user == spec.user
            && spec.container.is_none();
        (cached == Some(parked.save) && parked.parent == parent && has_same_scope).then_some(parked.tracker)
    }
}

impl Directory {
    /// Leaves the tracker to the replica's next placement, if everything that it has seen is saved.
    pub(crate) async fn park(&self, spec: Arc<AgentSpec>) {
        // Each start prepares volumes and the image's directories again, so their tracker cannot be reused.
        if spec.container.is_some() {
            return;
        }
        let Some((save, parent, tracker)) = self.saver.lock().await.take_saved() else {
            return;
        };
        let replica = self.assignment.replica;
        let all = &self.assignment.context.facilities.parked;
        let later = all.clone();
        let expiry = tokio::spawn(async move {
            sleep(KEPT_FOR).await;
            let expired = later.lock().remove(&replica);
            // Removing thousands of watches takes a while.
            tokio::task::spawn_blocking(move || drop(expired));
        });
        let parked = Parked {
            save,
            spec,
            parent,
            tracker,
            _expiry: AbortOnDropHandle::new(expiry),
        };
        all.lock().insert(replica, parked);
    }
}
