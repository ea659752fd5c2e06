//! Whether this manager can carry calls, and the calls that it must finish before it stops.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Streams;

/// A runner sends a heartbeat each second.
const HEARD_WITHIN: Duration = Duration::from_secs(3);

/// A manager is cut off after it has reached nobody in this many checks in a row. That leaves runners time to connect after a loss
/// of the quorum. Checks are counted instead of time, so that a pause of this process does not count.
const CUT_OFF_CHECKS: u32 = 10;
const CHECK: Duration = Duration::from_millis(500);

impl Streams {
    /// Why a load balancer should not send calls to this manager, if there is a reason.
    pub(crate) fn outage(&self) -> Option<&'static str> {
        if self.is_draining() {
            return Some("this manager is stopping");
        }
        let serves = self.reaches_majority() || self.reaches_runner();
        (!serves).then_some("this manager reaches neither a majority of the managers nor any runner")
    }

    /// Whether this manager and those that respond to it are a majority.
    pub(crate) fn reaches_majority(&self) -> bool {
        let (reached, others) = self.managers.reached();
        2 * (reached + 1) > others + 1
    }

    fn reaches_runner(&self) -> bool {
        self.roster.has_heard_within(HEARD_WITHIN) || self.detached.len() > 0
    }

    fn reaches_nobody(&self) -> bool {
        matches!(self.managers.reached(), (0, 1..)) && !self.reaches_runner()
    }

    /// Keeps [`Self::is_cut_off`] current. It never returns.
    pub(in crate::session) async fn watch_isolation(self: Arc<Self>) {
        let mut checks = 0_u32;
        loop {
            sleep(CHECK).await;
            checks = if self.reaches_nobody() {
                checks.saturating_add(1)
            } else {
                0
            };
            self.was_cut_off
                .store(checks >= CUT_OFF_CHECKS, Ordering::Relaxed);
        }
    }

    /// Whether this manager has reached no other manager and no runner for several seconds. Its calls should then fail, so that
    /// their callers can try another manager.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.was_cut_off.load(Ordering::Relaxed) && self.reaches_nobody()
    }

    /// Waits until [`Self::is_cut_off`].
    pub(crate) async fn cut_off(&self) {
        while !self.is_cut_off() {
            sleep(CHECK).await;
        }
    }

    /// Whether another manager responds.
    pub fn reaches_other_manager(&self) -> bool {
        self.managers.reached().0 > 0
    }

    /// The number of runners that other managers can reach only through this one.
    pub(in crate::session) fn dependents(&self) -> usize {
        self.roster.count() + self.detached.len()
    }

    /// Begins the drain. From now on this manager reports an outage, and accepts no more runners.
    pub fn begin_drain(&self) {
        self.draining.cancel();
        self.calls.close();
    }

    pub fn is_draining(&self) -> bool {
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
    pub async fn drained(&self) {
        self.calls.wait().await;
    }
}
