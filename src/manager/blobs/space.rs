//! Publishes how full the storage limits are, and evicts unused bundles when the quota or this manager's disk runs short.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use metrics::gauge;
use tokio::time::{Instant, sleep};

use super::{Blobs, store::blocking};
use crate::{
    command::{BundleCommand, Command, Principal, SaveCommand},
    consensus::Level,
    state::{Limit, State},
    telemetry::LIMIT_USAGE,
};

const INTERVAL: Duration = Duration::from_secs(5);

/// Uploads leave this much of a disk, or a quarter of a small one. It is twice the reserve at which consensus refuses other writes.
const HEADROOM: u64 = 128 << 20;

/// The history of saves is given up when a disk is this close to its headroom, by this much at a time.
const HISTORY_MARGIN: u64 = 256 << 20;
const HISTORY_STEP: u64 = 64 << 20;

pub(super) fn headroom(disk: Level) -> u64 {
    HEADROOM.min(disk.size / 4)
}

impl Blobs {
    /// Whether this manager's disk can take `bytes` from a client, and still has room for other writes and two snapshots.
    pub fn has_disk_space(&self, bytes: u64) -> bool {
        self.lacking_disk_space(bytes) == 0
    }

    /// The bytes that would have to be freed for [`Self::has_disk_space`].
    pub(super) fn lacking_disk_space(&self, bytes: u64) -> u64 {
        let needed = bytes.saturating_add(2 * self.consensus.state().bytes());
        let disk = self.consensus.vitals().disk;
        disk.map_or(0, |disk| {
            needed.saturating_add(headroom(disk)).saturating_sub(disk.free)
        })
    }

    /// Proposes the eviction of a batch of unused bundles, if there are any.
    pub async fn evict_bundles(&self) {
        let is_due = self
            .consensus
            .state()
            .evictable_bundles(SystemTime::now().into())
            .next()
            .is_some();
        let evict = Command::Bundle(BundleCommand::Evict);
        if is_due && let Err(error) = self.consensus.propose(Principal::Manager, None, evict).await {
            tracing::debug!(%error, "the eviction of unused bundles was not confirmed");
        }
    }

    /// Proposes to give up saves that only a history retains, if the disk or a quota needs their room.
    async fn trim_history(&self) {
        let (state, quota) = (self.consensus.state(), self.quota);
        let bytes = if self.has_disk_space(HISTORY_MARGIN) {
            0
        } else {
            HISTORY_STEP
        };
        let is_due =
            blocking(move || Ok(bytes > 0 && state.has_spare_history() || state.must_trim_history(quota)))
                .await;
        let trim = SaveCommand::TrimHistory { bytes, quota }.into();
        if is_due.unwrap_or(false)
            && let Err(error) = self.consensus.propose(Principal::Manager, None, trim).await
        {
            tracing::debug!(%error, "giving up history was not confirmed");
        }
    }

    /// Never returns.
    pub(super) async fn watch_space(self: Arc<Self>) {
        loop {
            let (began, state, quota) = (Instant::now(), self.consensus.state(), self.quota);
            let is_short = blocking(move || Ok(publish_usage(&state, quota))).await;
            // The scan grows with the cluster, and may take 2 % of a processor.
            let pause = INTERVAL.max(began.elapsed() * 50).min(INTERVAL * 12);
            if is_short.unwrap_or(false) || !self.has_disk_space(0) {
                self.evict_bundles().await;
            }
            if self.has_disk_space(0) {
                self.small_saves.sizes().clear();
            }
            self.trim_history().await;
            sleep(pause).await;
        }
    }
}

/// Sets the metric of each limit. Returns whether a limit on bundles is nearly reached.
fn publish_usage(state: &State, quota: u64) -> bool {
    let (mut highest, mut is_short) = ([0.0_f64; Limit::ALL.len()], false);
    for usage in state.limit_usage(quota) {
        let ratio = &mut highest[usage.limit as usize];
        *ratio = ratio.max(usage.ratio());
        is_short |= usage.is_near()
            && matches!(
                usage.limit,
                Limit::BlobQuota | Limit::UnreservedBlobs | Limit::Bundles
            );
    }
    for limit in Limit::ALL {
        gauge!(LIMIT_USAGE, "limit" => limit.label()).set(highest[limit as usize]);
    }
    is_short
}
