//! Estimates how long a restart would spend replaying the log, and decides when that justifies a snapshot.
//!
//! The number and the size of the entries do not predict this time: an entry can set one config or place thousands of replicas.
//! The estimate is the time that this manager took to apply them.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// A replay of this length justifies a snapshot.
pub(crate) const MAX_REPLAY: Duration = Duration::from_secs(3);

/// The pause after a snapshot, as a multiple of its duration. It limits these snapshots to a tenth of the time.
const PAUSE_FACTOR: u32 = 9;

/// The time spent applying the entries that no snapshot covers.
#[derive(Debug, Default)]
pub(crate) struct ReplayCost(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    /// The time spent in apply since the process started.
    applied: Duration,
    /// The part of `applied` that the latest snapshot covers.
    covered: Duration,
    paused_until: Option<Instant>,
}

/// The moment at which a manager began to write or load a snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) struct SnapshotStart {
    applied: Duration,
    at: Instant,
}

impl ReplayCost {
    /// Adds the time that some entries took to apply.
    pub(crate) fn add(&self, took: Duration) {
        self.lock().applied += took;
    }

    pub(super) fn start_snapshot(&self) -> SnapshotStart {
        SnapshotStart {
            applied: self.lock().applied,
            at: Instant::now(),
        }
    }

    /// Records a complete snapshot. Entries that were applied since its start still count.
    pub(super) fn finish_snapshot(&self, start: SnapshotStart) {
        let mut times = self.lock();
        // A newer snapshot may have been installed while this one was written.
        times.covered = times.covered.max(start.applied);
        times.paused_until = Some(Instant::now() + start.at.elapsed() * PAUSE_FACTOR);
    }

    pub(super) fn is_snapshot_due(&self) -> bool {
        let times = self.lock();
        times.applied - times.covered >= MAX_REPLAY
            && times.paused_until.is_none_or(|until| until <= Instant::now())
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn entries_applied_during_a_snapshot_make_the_next_one_due_after_a_pause() {
        let cost = ReplayCost::default();
        cost.add(MAX_REPLAY - SECOND);
        assert!(!cost.is_snapshot_due());
        cost.add(SECOND);
        assert!(cost.is_snapshot_due());

        let start = cost.start_snapshot();
        cost.add(MAX_REPLAY);
        advance(5 * SECOND).await;
        cost.finish_snapshot(start);
        advance(44 * SECOND).await;
        assert!(!cost.is_snapshot_due());
        advance(SECOND).await;
        assert!(cost.is_snapshot_due());

        cost.finish_snapshot(cost.start_snapshot());
        assert!(!cost.is_snapshot_due());
    }
}
