//! Whether this manager can carry calls, and the calls that it must finish before it stops.

use std::time::Duration;

use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Streams;

/// A runner sends a heartbeat each second.
const HEARD_WITHIN: Duration = Duration::from_secs(3);

impl Streams {
    /// Why a load balancer should not send calls to this manager, if there is a reason.
    pub(crate) fn outage(&self) -> Option<&'static str> {
        if self.is_draining() {
            return Some("this manager is stopping");
        }
        let (reached, others) = self.managers.reached();
        let has_majority = 2 * (reached + 1) > others + 1;
        let serves = has_majority || self.roster.has_heard_within(HEARD_WITHIN) || self.detached.len() > 0;
        (!serves).then_some("this manager reaches neither a majority of the managers nor any runner")
    }

    /// Whether another manager responds.
    pub(crate) fn reaches_other_manager(&self) -> bool {
        self.managers.reached().0 > 0
    }

    /// The number of runners that other managers can reach only through this one.
    pub(in crate::session) fn dependents(&self) -> usize {
        self.roster.count() + self.detached.len()
    }

    /// Begins the drain. From now on this manager reports an outage, and accepts no more runners.
    pub(crate) fn begin_drain(&self) {
        self.draining.cancel();
        self.calls.close();
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.is_cancelled()
    }

    /// Waits until the drain begins.
    pub(crate) async fn draining(&self) {
        self.draining.cancelled().await;
    }

    /// Counts a call until the token is dropped.
    pub(crate) fn begin_call(&self) -> TaskTrackerToken {
        self.calls.token()
    }

    /// Waits until the drain has begun and no call is in flight.
    pub(crate) async fn drained(&self) {
        self.calls.wait().await;
    }
}
