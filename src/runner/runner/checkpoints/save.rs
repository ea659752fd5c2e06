//! Saves the state directory of a placement, periodically and after each exit.

use std::{path::Path, time::Duration};

use tokio::time::{Instant, sleep, sleep_until};

use super::{checkpoint, flush::Flush, marker::Marker, snapshot::Snapshot, store::DIR};
use crate::{
    http::Code,
    model::{AgentState, BlobId, text::NOT_SAVED},
    runner::{
        agents::placement::{Actor, DesiredPlacement, TargetState},
        blocking,
    },
};

/// The interval between saves if the spec has none.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// How long a replica that is leaving keeps trying to save.
const LAST_SAVE_WITHIN: Duration = Duration::from_secs(120);

/// How long a save may continue after the runner's shutdown has run out of time.
const AFTER_DEADLINE: Duration = Duration::from_secs(1);

/// Why a save failed.
struct SaveError {
    reason: String,
    is_temporary: bool,
}

/// Flushes the files of a save, and returns the marker that records this.
async fn flush_save(flush: Flush, parent: &Path, old: Marker, save: BlobId) -> Marker {
    let parent = parent.to_owned();
    blocking(move || {
        let mut marker = old.clone();
        marker.record_flush(&parent, flush.run());
        marker.add_unconfirmed(save);
        // This task outlives a cancelled save. If the disk is full, the write after the commit is a second chance.
        let _ = marker.replace(&parent, &old);
        marker
    })
    .await
}

impl Actor {
    /// Saves the directory at the spec's interval, while the processes below `shim` run. It returns only if there is none.
    pub(in crate::runner) async fn save_periodically(&self, order: DesiredPlacement, shim: i32) {
        if !order.spec.has_state_dir() {
            return;
        }
        let (mut orders, mut saved) = (self.orders.clone(), Instant::now());
        loop {
            let interval = match orders
                .borrow_and_update()
                .spec
                .checkpoint
                .map(|policy| policy.every_seconds)
            {
                None | Some(0) => DEFAULT_INTERVAL,
                Some(seconds) => Duration::from_secs(seconds.into()),
            };
            tokio::select! {
                Ok(()) = orders.changed() => {}
                () = sleep_until(saved + interval) => {
                    // The failure is in the replica's reason, and the next save tries again.
                    let _ = self.save(&order, Some(shim)).await;
                    saved = Instant::now();
                }
            }
        }
    }

    /// Tries once to save the directory after its process has exited. If that fails, the next process here still finds it.
    pub(in crate::runner) async fn save_after_exit(&self, order: &DesiredPlacement) {
        let is_leaving = self.orders.borrow().want == TargetState::Leave;
        if order.spec.has_state_dir() && !is_leaving {
            // A rollout must not count the replica as running during a long save.
            let restarts = self
                .context
                .reports
                .latest()
                .get(&self.id)
                .map_or(0, |report| report.restarts);
            self.report(
                order,
                AgentState::Stopping,
                "saving its state directory".into(),
                restarts,
            );
            let _ = self.save_last(order).await;
        }
    }

    /// Saves the directory of a process that has exited, unless the runner has to exit first.
    async fn save_last(&self, order: &DesiredPlacement) -> Result<(), SaveError> {
        let deadline = async {
            self.context.hurry.cancelled().await;
            sleep(AFTER_DEADLINE).await;
        };
        tokio::select! {
            saved = self.save(order, None) => saved,
            () = deadline => {
                let reason = format!("{NOT_SAVED}the runner is shutting down");
                tracing::warn!(replica = %self.replica, "{reason}");
                Err(SaveError { reason, is_temporary: false })
            }
        }
    }

    /// Saves the directory before the placement reports its end. Returns `reason`, with a clause added if the save failed.
    pub(in crate::runner) async fn save_before_leaving(
        &self,
        order: &DesiredPlacement,
        reason: String,
        restarts: u32,
    ) -> String {
        if !order.spec.has_state_dir() {
            return reason;
        }
        let (began, mut pauses) = (Instant::now(), checkpoint::PAUSES);
        loop {
            let Err(failure) = self.save_last(order).await else {
                return reason;
            };
            let is_leaving = self.orders.borrow().want == TargetState::Leave;
            if !failure.is_temporary || is_leaving || began.elapsed() >= LAST_SAVE_WITHIN {
                return format!("{reason}; {}", failure.reason);
            }
            self.report(
                order,
                AgentState::Stopping,
                format!("{}; trying again", failure.reason),
                restarts,
            );
            sleep(pauses.next_max_delay()).await;
        }
    }

    /// Saves the directory if it may have changed. `shim` is that of the running process, if there is one.
    async fn save(&self, order: &DesiredPlacement, shim: Option<i32>) -> Result<(), SaveError> {
        let result = self.try_save(order, shim).await.map_err(|failure| SaveError {
            reason: format!("{NOT_SAVED}{}", failure.reason),
            ..failure
        });
        let unsaved = result.as_ref().err().map(|failure| failure.reason.clone());
        if *self.checkpoint.unsaved.borrow() != unsaved {
            if let Some(reason) = &unsaved {
                tracing::warn!(replica = %self.replica, "{reason}");
            }
            self.checkpoint.unsaved.send_replace(unsaved);
        }
        result
    }

    async fn try_save(&self, order: &DesiredPlacement, shim: Option<i32>) -> Result<(), SaveError> {
        self.checkpoint.discard_unsent().await;
        let (store, home, replica) = (self.context.facilities.state.clone(), self.home(), self.replica);
        let permanent = |reason: String| SaveError {
            reason,
            is_temporary: false,
        };
        let (marker, parent) = blocking(move || {
            let parent = store.parent(&home, replica);
            (Marker::try_read(&parent), parent)
        })
        .await;
        let marker = marker.map_err(|error| permanent(format!("cannot read its marker: {error}")))?;
        // A directory of another epoch has not been taken over yet, and may be superseded.
        let Some(mut old) = marker.filter(|old| old.dirty && old.epoch == order.epoch && self.is_intact(old))
        else {
            return Ok(());
        };
        let dir = parent.join(DIR);
        let mut snapshot = blocking(move || Snapshot::take(&dir, shim))
            .await
            .map_err(permanent)?;

        let (latest, blob) = (self.checkpoint.latest(), snapshot.blob);
        let is_flushed = latest.is_some_and(|latest| latest.blob == blob) && old.disk_has(latest);
        let mut flush = snapshot
            .flush
            .take()
            .filter(|_| !is_flushed && self.keeps_through_reboots());
        // A running program keeps writing, so its directory must stay usable if the power fails just after the commit. The save
        // after an exit has every write, and a deadline to meet, so it does not wait for the disk.
        if let Some(flush) = flush.take_if(|_| shim.is_some()) {
            old = flush_save(flush, &parent, old, blob.id).await;
        }
        // The managers keep the replica in this container until they get a save, even one without changes.
        let saved = self
            .checkpoint
            .save_snapshot(order.epoch, snapshot, shim.is_none() || old.inherited)
            .await;
        if let Some(flush) = flush.filter(|_| saved.is_err()) {
            // The disk may have the only copy.
            old = flush_save(flush, &parent, old, blob.id).await;
        }
        let saved = saved.map_err(|problem| SaveError {
            is_temporary: !problem.is(Code::Fenced) && !problem.is(Code::QuotaExceeded),
            reason: problem.json()["detail"].as_str().unwrap_or_default().to_owned(),
        })?;
        let synced = shim.is_some() && (is_flushed || old.disk_has(Some(saved)));
        // An unchanged directory is not sent, so an earlier save may still be on its way.
        if Some(saved) != latest {
            old.unconfirmed.clear();
        }
        let marker = Marker {
            dirty: shim.is_some(),
            synced,
            unconfirmed: old.unconfirmed,
            flush_failed: old.flush_failed,
            ..self.marker(order, Some(saved.version))
        };
        // With the old marker, the same directory is merely saved again.
        let _ = blocking(move || marker.write(&parent)).await;
        Ok(())
    }
}
