//! Limits the status reports that all sessions of a manager propose at a time.
//!
//! A large deploy, stop or deletion makes thousands of runners report together. Without a limit, their entries would delay
//! heartbeats and other writes, time out, and be proposed again. Reports that wait here cost no processor time, and a session
//! collects its later ones into one entry meanwhile.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

/// The capacity, in reports. Applying that many takes some tens of milliseconds.
const CAPACITY: usize = 1_024;

/// The cost of a log entry itself, in reports.
const ENTRY: usize = 16;

/// The longest that [`ReportWindow::caught_up`] waits. Urgent changes, such as a stop, must reach runners during a backlog too.
pub(in crate::session) const MAX_WAIT: Duration = Duration::from_millis(100);

fn cost(reports: usize) -> u32 {
    reports.saturating_add(ENTRY).min(CAPACITY) as u32
}

/// Admits proposals of reports in the order of their arrival. Clones share the capacity.
#[derive(Debug, Clone)]
pub(in crate::session) struct ReportWindow(Arc<Semaphore>);

impl Default for ReportWindow {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CAPACITY)))
    }
}

impl ReportWindow {
    /// Waits until there is room for an entry with this many reports. Hold the permit until the proposal has a result.
    pub(in crate::session) async fn admit(&self, reports: usize) -> SemaphorePermit<'_> {
        let permit = self.0.acquire_many(cost(reports)).await;
        permit.expect("the semaphore is private and never closed")
    }

    /// Like [`Self::admit`], but returns `None` instead of waiting.
    pub(in crate::session) fn try_admit(&self, reports: usize) -> Option<SemaphorePermit<'_>> {
        self.0.try_acquire_many(cost(reports)).ok()
    }

    /// Waits until the proposals that are queued now have been admitted, but for at most [`MAX_WAIT`].
    pub(in crate::session) async fn caught_up(&self) {
        let _ = timeout(MAX_WAIT, self.admit(0)).await;
    }
}
