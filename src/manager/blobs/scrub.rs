//! Verifies the stored blobs in the background, so that a damaged copy is replaced while another manager has an intact one.

use std::{sync::Arc, time::Duration};

use metrics::counter;
use tokio::time::sleep;

use super::Blobs;
use crate::telemetry::BLOBS_SCRUBBED;

/// The pause before each pass.
const PAUSE: Duration = Duration::from_secs(15);

/// A smaller blob counts as this many bytes, which limits the number of files that are read per second.
const MIN_COST: u64 = 32 << 10;

impl Blobs {
    /// Verifies all blobs repeatedly, at `rate` bytes per second on average. Returns at once if `rate` is zero.
    ///
    /// A damaged file is deleted, and [`Self::tend`] then fetches it again.
    pub async fn scrub(self: Arc<Self>, rate: u64) {
        if rate == 0 {
            return;
        }
        loop {
            sleep(PAUSE).await;
            let mut blobs: Vec<_> = self.consensus.state().blobs().collect();
            // With a random start, a manager that restarts often still reaches every blob.
            let start = rand::random_range(0..=blobs.len());
            blobs.rotate_left(start);
            for blob in blobs {
                if !self.consensus.state().names_blob(blob.id) {
                    continue;
                }
                match self.store.is_intact_on_disk(blob).await {
                    Ok(true) => counter!(BLOBS_SCRUBBED).increment(blob.bytes),
                    Ok(false) => {}
                    Err(error) => tracing::warn!(blob = %blob.id, %error, "cannot verify a blob"),
                }
                sleep(Duration::from_micros(blob.bytes.max(MIN_COST) * 1_000_000 / rate)).await;
            }
        }
    }
}
