//! Drains the container before the runner shuts down.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    runner::connection::reports::{Latest, Reports},
    task::spawn_boxed,
};

/// Signals when the runner requests a drain, and when it stops the remaining agents.
pub(in crate::runner) struct ShutdownDrain {
    /// Cancelled when the drain starts. From then on, every session requests the drain.
    pub drains: CancellationToken,
    /// Cancelled when no placement is left, or when the drain times out.
    pub stops: CancellationToken,
    _waiting: Option<AbortOnDropHandle<()>>,
}

impl ShutdownDrain {
    /// Follows `shutdown`: at once where `within` is zero, and otherwise after a drain of so long at most.
    pub(in crate::runner) fn after(shutdown: CancellationToken, within: Duration, reports: &Reports) -> Self {
        if within.is_zero() {
            return Self {
                drains: CancellationToken::new(),
                stops: shutdown,
                _waiting: None,
            };
        }
        let (drains, stops, mut reports) = (shutdown.clone(), CancellationToken::new(), reports.watch());
        let stop = stops.clone();
        let waiting = spawn_boxed(async move {
            shutdown.cancelled().await;
            tracing::info!(
                ?within,
                "this runner will exit once its replicas have moved to other containers"
            );
            if timeout(within, reports.wait_for(Latest::is_empty)).await.is_err() {
                tracing::warn!("some replicas did not move in time; stopping them");
            }
            stop.cancel();
        });
        Self {
            drains,
            stops,
            _waiting: Some(AbortOnDropHandle::new(waiting)),
        }
    }
}
