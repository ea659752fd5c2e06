//! Saves a state directory as a whole archive, for a cluster that has not been finalized at version 4.

use std::path::Path;

use super::{flush::Flush, marker::Marker, save::SaveError, snapshot::Snapshot, store::DIR};
use crate::{
    agents::placement::{Actor, DesiredPlacement},
    blocking,
    http::Code,
    model::BlobId,
    process::shims::Shims,
    saves::saver::Attempt,
};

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
    pub(super) async fn save_archive(
        &self,
        order: &DesiredPlacement,
        attempt: Attempt,
    ) -> Result<(), SaveError> {
        let Attempt {
            parent,
            marker: mut old,
            shims,
            should_flush,
            ..
        } = attempt;
        let is_running = shims.is_some();
        self.checkpoint.discard_unsent().await;
        let dir = parent.join(DIR);
        let mut snapshot = blocking(move || Snapshot::take(&dir, shims.as_ref().map(Shims::all)))
            .await
            .map_err(SaveError::permanent)?;

        let (latest, blob) = (self.checkpoint.latest(), snapshot.blob);
        let is_flushed = latest.is_some_and(|latest| latest.blob == blob) && old.disk_has(latest);
        let mut flush = snapshot.flush.take().filter(|_| !is_flushed && should_flush);
        // A running program keeps writing, so its directory must stay usable if the power fails just after the commit. The save
        // after an exit has every write, and a deadline to meet, so it does not wait for the disk.
        if let Some(flush) = flush.take_if(|_| is_running) {
            old = flush_save(flush, &parent, old, blob.id).await;
        }
        // The managers keep the replica in this container until they get a save, even one without changes.
        let saved = self
            .checkpoint
            .save_snapshot(order.epoch, snapshot, !is_running || old.inherited)
            .await;
        if let Some(flush) = flush.filter(|_| saved.is_err()) {
            // The disk may have the only copy.
            old = flush_save(flush, &parent, old, blob.id).await;
        }
        let saved = saved.map_err(|problem| SaveError {
            is_temporary: !problem.is(Code::Fenced) && !problem.is(Code::QuotaExceeded),
            reason: problem.json()["detail"].as_str().unwrap_or_default().to_owned(),
        })?;
        let synced = is_running && (is_flushed || old.disk_has(Some(saved)));
        // An unchanged directory is not sent, so an earlier save may still be on its way.
        if Some(saved) != latest {
            old.unconfirmed.clear();
        }
        let marker = Marker {
            dirty: is_running,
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
