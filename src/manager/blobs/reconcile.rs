//! Reconciles the blob files with the state: fetches the blobs that it references, and deletes those that it never will.

use std::{
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use futures::{StreamExt, stream};
use metrics::{counter, gauge};
use tokio::time::{Instant, sleep};

use super::{Blobs, store::blocking};
use crate::{
    backoff::Backoff,
    command::{CheckpointCommand, Command, Principal},
    model::{Blob, ObjectKind, Revision, Tables, error_chain},
    telemetry::{BLOBS_DAMAGED, BLOBS_LOST, BLOBS_MISSING},
};

/// Between two looks, at least.
const REST: Duration = Duration::from_millis(500);

/// Between two looks while some blob can't be had, at most.
const LONGEST_REST: Duration = Duration::from_secs(10);

/// How long an entry has to name the blob that was stored for it, and how long a blob stays after it was last read.
const GRACE: Duration = Duration::from_secs(10);

/// How long an upload may be gone on with.
const RESUMED_WITHIN: Duration = Duration::from_secs(600);

/// Blobs that are fetched at a time by this loop. The other places are left to those that somebody waits for.
const AT_ONCE: usize = 3;

/// Blobs that are fetched between two looks. One that was replaced meanwhile is not asked for.
const BATCH: usize = 500;

/// What one look found.
struct Found {
    missing: Vec<Blob>,
    /// Whether there are blobs that nothing names, and that could not be deleted yet.
    garbage: bool,
    uploads: bool,
}

impl Blobs {
    /// Looks after the files for ever.
    pub async fn tend(self: Arc<Self>) {
        tokio::join!(self.clone().reconcile(), self.watch_space());
    }

    async fn reconcile(self: Arc<Self>) {
        let mut applied = self.consensus.watch(Tables::of(&[ObjectKind::Checkpoint]));
        let (mut mark, mut backoff, mut skip) = (None, Backoff::new(REST, LONGEST_REST), 0);
        // An earlier process has stored blobs as of revisions that are not known any more. None is later than a read of now.
        let mut started = self.store.ids().is_empty().then_some(0);
        loop {
            applied.mark_unchanged();
            if started.is_none() {
                started = self.consensus.read().await.ok().map(|state| state.revision());
            }
            let began = Instant::now();
            let found = self.clone().look(started).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot delete unreferenced blobs");
                let missing = Vec::new();
                Found {
                    missing,
                    garbage: true,
                    uploads: true,
                }
            });
            // Looks take a tenth of a processor at most.
            let mut rest = REST.max(began.elapsed() * 9);
            self.missing.store(found.missing.len() as u64, Ordering::Relaxed);
            mark = self.let_collect(mark, found.garbage).await;
            // Those that nobody has must not keep the others from their turn.
            let batch = found
                .missing
                .iter()
                .cycle()
                .skip(skip % found.missing.len().max(1));
            let batch: Vec<_> = batch.take(BATCH.min(found.missing.len())).copied().collect();
            self.publish_metrics();
            let failed = self.fetch_all(&batch).await;
            let has_losses = self.record_losses(&failed).await;
            let failed = failed.len();
            skip += failed;
            let is_stuck = failed > 0 && failed == batch.len();
            self.stuck.store(is_stuck, Ordering::Relaxed);
            if is_stuck {
                rest = rest.max(backoff.next_max_delay());
            } else {
                backoff.reset();
            }
            sleep(rest).await;
            if found.missing.is_empty() {
                tokio::select! {
                    _ = applied.changed() => {}
                    () = self.store.changed.notified() => {}
                    () = sleep(GRACE / 2), if found.garbage || found.uploads || has_losses => {}
                }
            }
        }
    }

    async fn look(self: Arc<Self>, started: Option<Revision>) -> std::io::Result<Found> {
        blocking(move || {
            let state = Arc::clone(&self.consensus.objects());
            let here = self.store.ids();
            let missing = state.blobs().filter(|blob| here.binary_search(&blob.id).is_err());
            let mut found = Found {
                missing: missing.collect(),
                garbage: false,
                uploads: self.store.uploads.tidy(RESUMED_WITHIN),
            };
            let spared = self
                .spared
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .each_ref()
                .map(std::sync::Weak::upgrade);
            for id in here.into_iter().filter(|id| !state.names_blob(*id)) {
                let stays = started.is_none_or(|started| started >= state.collected())
                    || self.readers.need(id)
                    || spared.iter().flatten().any(|spared| spared.names_blob(id));
                found.garbage |= stays || !self.store.collect(id, state.collected(), GRACE)?;
            }
            Ok(found)
        })
        .await
    }

    /// While there is garbage, has the log say that what was stored a while ago is named no more. `mark` is a revision, and when
    /// it was reached; gives the next one.
    async fn let_collect(
        &self,
        mark: Option<(Revision, Instant)>,
        garbage: bool,
    ) -> Option<(Revision, Instant)> {
        let state = self.consensus.state();
        let now = (state.revision(), Instant::now());
        let (revision, at) = garbage.then(|| mark.unwrap_or(now))?;
        if at.elapsed() < GRACE {
            return Some((revision, at));
        }
        if state.collected() <= revision {
            let collect = Command::Checkpoint(CheckpointCommand::Collect { before: revision + 1 });
            if let Err(error) = self.consensus.propose(Principal::Manager, None, collect).await {
                tracing::debug!(%error, "the proposal to garbage-collect blobs was not confirmed");
            }
        }
        Some(now)
    }

    fn publish_metrics(&self) {
        let counts = self.counts();
        gauge!(BLOBS_MISSING).set(counts.missing as f64);
        counter!(BLOBS_DAMAGED).absolute(counts.damaged);
        let state = self.consensus.state();
        gauge!(BLOBS_LOST).set(state.lost_blobs().filter(|id| state.names_blob(*id)).count() as f64);
    }

    /// Returns the blobs that could not be fetched.
    async fn fetch_all(&self, blobs: &[Blob]) -> Vec<Blob> {
        let fetch = |blob| async move { self.fetch(blob).await.map_err(|error| (blob, error)) };
        let fetched = stream::iter(blobs.iter().copied()).map(fetch);
        let fetched: Vec<_> = fetched.buffer_unordered(AT_ONCE).collect().await;
        let failures: Vec<_> = fetched.into_iter().filter_map(Result::err).collect();
        if let Some((_, first)) = failures.first() {
            tracing::warn!(
                blobs = failures.len(),
                error = error_chain(first),
                "cannot fetch some blobs"
            );
        }
        failures.into_iter().map(|(blob, _)| blob).collect()
    }
}
