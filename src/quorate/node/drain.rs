//! Drains a manager before it stops, so that no call fails: it moves its leadership and its runners away, and finishes its calls.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use super::base::Base;
use crate::{consensus::Consensus, session::SessionServer};

/// How long the transfer of leadership may delay a stop.
const HAND_OVER: Duration = Duration::from_secs(2);

/// The longest drain if no other manager responds. New calls fail until this manager is back.
const ALONE: Duration = Duration::from_secs(10);

impl Base {
    /// Returns when no call depends on this manager any more, or after `drain_on_stop`.
    pub async fn drain(&self, sessions: &SessionServer) {
        let streams = &self.local.streams;
        let limit = match streams.reaches_other_manager() {
            true => self.config.drain_on_stop,
            false => self.config.drain_on_stop.min(ALONE),
        };
        if limit.is_zero() {
            return;
        }
        info!("draining: calls in flight get up to {limit:?}; send the signal again to exit immediately");
        streams.begin_drain();
        let drained = async {
            hand_over(&self.consensus).await;
            sessions.hand_over().await;
            streams.drained().await;
        };
        if timeout(limit, drained).await.is_err() {
            warn!("some calls did not finish within {limit:?}; aborting them");
        }
    }
}

/// Transfers leadership, if this manager is the leader and there is another manager.
pub(super) async fn hand_over(consensus: &Consensus) {
    if consensus.status().leader != Some(consensus.id()) || consensus.status().managers.len() < 2 {
        return;
    }
    match timeout(HAND_OVER, consensus.transfer_leadership(None)).await {
        Ok(Ok(())) => info!("leadership was transferred"),
        Ok(Err(error)) => {
            warn!(%error, "leadership was not transferred; the other managers will elect a leader")
        }
        Err(_) => warn!(
            "leadership was not transferred within {HAND_OVER:?}; the other managers will elect a leader"
        ),
    }
}
