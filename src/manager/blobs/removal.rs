//! The check before a manager is removed: it must not take the only copy of a blob with it.
//!
//! One of the remaining managers verifies all of its blobs, and fetches those that it lacks. That can take longer than a
//! request, so it runs in the background, and a repeated request picks up its progress or its result.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{Blobs, store::blocking};
use crate::{
    model::{Blob, ManagerId, error_chain},
    peers::{ConnectionKind, PeerRequest, QuestionId},
    task::spawn_boxed,
};

/// How long a request waits for the result.
const WAIT: Duration = Duration::from_secs(2);

/// How long a result is kept for a repeated request.
const RESULT_LIFETIME: Duration = Duration::from_secs(300);

/// Whether a manager can be removed without the loss of a blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalCheck {
    /// The check has not finished.
    Running {
        /// The number of blobs that have been verified.
        verified: usize,
        /// The number of all blobs.
        total: usize,
    },
    /// A remaining manager has every blob that is not lost already.
    Safe,
    /// The manager may have the only copy of a blob.
    AtRisk {
        /// An object that needs the blob.
        owner: String,
        /// Why it could not be fetched.
        cause: String,
    },
}

/// Asks a remaining manager to run the check for the one that is leaving.
#[derive(Debug, Serialize, Deserialize)]
struct CheckRemoval;

impl PeerRequest for CheckRemoval {
    const ID: QuestionId = QuestionId(73);
    type Answer = RemovalCheck;
}

/// The checks whose result has not been returned yet, by the manager that is leaving.
#[derive(Debug, Default)]
pub(super) struct RemovalChecks(Mutex<BTreeMap<ManagerId, watch::Receiver<RemovalCheck>>>);

impl RemovalChecks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ManagerId, watch::Receiver<RemovalCheck>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Blobs {
    pub(super) fn answer_removal_checks(self: &Arc<Self>) {
        self.peers.answer(
            ConnectionKind::BLOBS,
            self,
            |blobs, from, CheckRemoval| async move { Ok(blobs.poll_check(from).await) },
        );
    }

    /// Starts or continues the check for a manager, and waits briefly for its result.
    pub async fn check_removal(self: &Arc<Self>, leaving: ManagerId) -> RemovalCheck {
        let others = self.peers.others();
        if others.contains_key(&leaving) {
            return self.poll_check(leaving).await;
        }
        // Consensus rejects the removal of an unknown manager, and of the last one.
        if leaving != self.peers.me().id
            || others.is_empty()
            || self.consensus.state().blobs().next().is_none()
        {
            return RemovalCheck::Safe;
        }
        for id in others.into_keys() {
            if let Ok(check) = self
                .peers
                .ask_on(ConnectionKind::BLOBS, id, &CheckRemoval, WAIT * 2)
                .await
            {
                return check;
            }
        }
        RemovalCheck::AtRisk {
            owner: "a checkpoint or a message".into(),
            cause: "the other managers are unreachable".into(),
        }
    }

    async fn poll_check(self: &Arc<Self>, leaving: ManagerId) -> RemovalCheck {
        let mut progress = {
            let mut checks = self.removal_checks.lock();
            // The sender is dropped when its result expires.
            checks.retain(|_, check| check.has_changed().is_ok());
            checks
                .entry(leaving)
                .or_insert_with(|| self.clone().start_check(leaving))
                .clone()
        };
        let is_finished = |check: &RemovalCheck| !matches!(check, RemovalCheck::Running { .. });
        // After a timeout, the progress so far is returned.
        let _ = timeout(WAIT, progress.wait_for(is_finished)).await;
        let check = progress.borrow().clone();
        if is_finished(&check) {
            self.removal_checks.lock().remove(&leaving);
        }
        check
    }

    fn start_check(self: Arc<Self>, leaving: ManagerId) -> watch::Receiver<RemovalCheck> {
        let blobs: Vec<_> = self.consensus.state().blobs().collect();
        let total = blobs.len();
        let (progress, receiver) = watch::channel(RemovalCheck::Running { verified: 0, total });
        spawn_boxed(async move {
            let mut result = RemovalCheck::Safe;
            for (verified, blob) in blobs.into_iter().enumerate() {
                progress.send_replace(RemovalCheck::Running { verified, total });
                if let Some(risk) = self.risk_to(blob, leaving).await {
                    result = risk;
                    break;
                }
            }
            progress.send_replace(result);
            drop(self);
            sleep(RESULT_LIFETIME).await;
        });
        receiver
    }

    /// Verifies or fetches one blob. Returns the risk if that fails and the leaving manager may have a copy.
    async fn risk_to(&self, blob: Blob, leaving: ManagerId) -> Option<RemovalCheck> {
        let state = self.consensus.state();
        let is_needed = state.names_blob(blob.id) && !state.is_blob_lost(blob.id);
        if !is_needed || self.store.is_intact_on_disk(blob).await.unwrap_or(false) {
            return None;
        }
        let cause = error_chain(&self.fetch(blob).await.err()?);
        if self.has_copy(leaving, blob).await == Some(false) {
            return None;
        }
        let owners = blocking(move || Ok(state.blob_owners(&|id| id == blob.id))).await;
        let owner = owners.into_iter().flatten().next();
        let owner = owner.map_or_else(|| format!("blob {}", blob.id), |(_, owner)| owner.to_string());
        Some(RemovalCheck::AtRisk { owner, cause })
    }
}
