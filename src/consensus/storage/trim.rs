//! Decides when to write a snapshot, and how much of the log to purge afterwards.
//!
//! A snapshot is due after a number of entries, when a [replay would be slow](super::replay_cost), or when the log is large.
//! With the largest configs, that number of entries could be 50 GiB, and sled caches every row. After a snapshot, Raft keeps a
//! fixed number of entries. If those are large, this module purges all but the newest of them.
//!
//! A log that has stopped growing has a lower limit, so an idle manager releases that memory and restarts quickly.
//!
//! All managers come to an entry at the same moment. Were all to write then, nobody's disk would be free for the log, and
//! no write would be acknowledged meanwhile. So they [take turns](super::snapshot_scheduler), unless one is long overdue.
//!
//! A manager that is sent a snapshot needs the entries behind it next. If the leader's next snapshot took these away
//! meanwhile, it would be sent that one, too, and so on for as long as the writes last. So the leader waits for it.

use std::{sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::snapshot_scheduler::SnapshotPermit;
use crate::{cluster::status::followers, core::Core, model::Revision};

/// The log may hold so many bytes, or as many as the last snapshot: writing snapshots must not become most
/// of the work.
const BOUND: usize = 256 << 20;

/// The limit of an idle log, unless a quarter of the last snapshot is more.
const IDLE_BOUND: usize = 16 << 20;

/// A log is idle when it has grown by less than so many bytes for so long.
const IDLE: (usize, Duration) = (256 << 10, Duration::from_secs(3));

/// The part of a disk that this may be, where that is less.
const DISK_PART: u64 = 16;

/// How often the log is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long a snapshot waits for a manager that takes the one before it, at most.
const WAITS: Duration = Duration::from_secs(60);

/// The state of the log at the time of one check.
#[derive(Debug, Clone, Copy)]
struct LogStatus {
    /// The size of the log, and its limit.
    bytes: usize,
    bound: usize,
    /// The limit that applies now. It is lower than `bound` while the log is idle.
    wanted: usize,
    /// The start of the log's newest part, which is a quarter of that limit. Set only when the log exceeds it.
    keep_from: Option<Revision>,
    /// The last entry that a snapshot covers.
    covered: Option<Revision>,
    /// The last applied entry.
    applied: Option<Revision>,
    /// The number of entries between two snapshots.
    every: u64,
    /// Whether the time to replay the log justifies a snapshot.
    is_slow_to_replay: bool,
    /// Whether a snapshot fits on the disk.
    fits: bool,
    /// Whether another manager is receiving the latest snapshot, or has just received it.
    is_taken: bool,
}

/// What to do about it.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    /// Make a snapshot when it is this manager's turn.
    Snapshot,
    /// Make it in any case.
    SnapshotNow,
    /// Drop everything up to here.
    Purge(Revision),
}

impl LogStatus {
    fn step(self) -> Step {
        match self.due() {
            // It would end this manager, at each start again.
            Step::Snapshot | Step::SnapshotNow if !self.fits => Step::Nothing,
            Step::Snapshot | Step::SnapshotNow if self.is_taken && self.bytes <= self.bound => Step::Nothing,
            due => due,
        }
    }

    fn due(self) -> Step {
        let past = |covered: Option<Revision>| covered.map_or(0, |last| last + 1);
        let since = past(self.applied).saturating_sub(past(self.covered));
        let large = self.bytes > self.wanted;
        let last = self.keep_from.and_then(|from| from.checked_sub(1));
        if since >= self.every.saturating_mul(2) {
            return Step::SnapshotNow;
        }
        match last.filter(|_| large) {
            Some(last) if self.covered.is_some_and(|covered| covered >= last) => Step::Purge(last),
            Some(_) if self.bytes > self.bound.saturating_mul(2) => Step::SnapshotNow,
            Some(_) => Step::Snapshot,
            None if since >= self.every || (self.is_slow_to_replay && since > 0) => Step::Snapshot,
            None => Step::Nothing,
        }
    }
}

/// Detects that the log has stopped growing.
struct Growth {
    bytes: usize,
    since: Instant,
}

impl Growth {
    fn is_idle(&mut self, bytes: usize, now: Instant) -> bool {
        if bytes >= self.bytes + IDLE.0 {
            (self.bytes, self.since) = (bytes, now);
        }
        self.bytes = self.bytes.min(bytes);
        now - self.since >= IDLE.1
    }
}

fn look(core: &Core, every: u64, growth: &mut Growth) -> LogStatus {
    let snapshot = core.snapshots.latest().map_or(0, |file| file.bytes());
    let of_disk = core.rooms.disk().map_or(u64::MAX, |size| size / DISK_PART);
    let least = usize::try_from(of_disk).unwrap_or(usize::MAX).min(BOUND);
    let snapshot = usize::try_from(snapshot).unwrap_or(usize::MAX);
    let (bound, bytes) = (snapshot.max(least), core.log.bytes());
    let followers = followers(&core.raft);
    let idle_bound = IDLE_BOUND.max(snapshot / 4).min(bound);
    // A follower that is catching up must not lose the entries that it needs next.
    let is_needed = || {
        let kept = core.log.newest(idle_bound / 4);
        followers.values().any(|one| one.healthy && one.matched < kept)
    };
    let is_idle = growth.is_idle(bytes, Instant::now()) && bytes > idle_bound && !is_needed();
    let wanted = if is_idle { idle_bound } else { bound };
    let keep_from = (bytes > wanted).then(|| core.log.newest(wanted / 4));
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let covered = metrics.snapshot.as_ref().map(|id| id.index);
    let purged = metrics.purged.as_ref().map(|id| id.index);
    let takes_it = |holds| purged.is_some() && (holds < purged || holds == covered);
    LogStatus {
        bytes,
        bound,
        wanted,
        keep_from: keep_from.flatten(),
        covered,
        applied: metrics.last_applied.as_ref().map(|id| id.index),
        every,
        is_slow_to_replay: core.shared.replay_cost.is_snapshot_due(),
        fits: core.rooms.takes_snapshot(),
        is_taken: followers.values().any(|one| one.healthy && takes_it(one.matched)),
    }
}

/// Looks after the log until raft ends.
pub(crate) async fn run(core: Arc<Core>, every: u64) {
    // Not at once: whether the disk takes a snapshot is found out first.
    let mut looks = interval_at(Instant::now() + LOOK_EVERY, LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut turn = SnapshotPermit::default();
    // What was covered when a snapshot was last asked for: until that changes, it is being made.
    let mut asked_at = None;
    let mut not_taken_at = Instant::now();
    let mut growth = Growth {
        bytes: 0,
        since: Instant::now(),
    };
    loop {
        looks.tick().await;
        let mut look = look(&core, every, &mut growth);
        if !look.is_taken {
            not_taken_at = Instant::now();
        }
        look.is_taken &= not_taken_at.elapsed() < WAITS;
        let step = look.step();
        // Asked again while it is written, and by one that does not wait, too: others are to see that it writes.
        let mine = if matches!(step, Step::Snapshot | Step::SnapshotNow) {
            turn.take(&core, step == Step::Snapshot).await
        } else {
            turn.end(&core).await;
            false
        };
        let done = match step {
            Step::Purge(last) => core.raft.trigger().purge_log(last).await,
            _ if (mine || step == Step::SnapshotNow) && asked_at != Some(look.covered) => {
                asked_at = Some(look.covered);
                core.raft.trigger().snapshot().await
            }
            _ => Ok(()),
        };
        if done.is_err() {
            // Raft has ended, which others tell.
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot is due after 100 entries, and the log may hold 100 bytes.
    fn step(bytes: usize, keep_from: Option<Revision>, covered: Option<Revision>, applied: Revision) -> Step {
        let look = LogStatus {
            bytes,
            bound: 100,
            wanted: 100,
            keep_from,
            covered,
            applied: Some(applied),
            every: 100,
            is_slow_to_replay: false,
            fits: true,
            is_taken: false,
        };
        let taken = LogStatus {
            is_taken: true,
            ..look
        }
        .step();
        assert_eq!(taken, if bytes > 100 { look.step() } else { Step::Nothing });
        let full = LogStatus { fits: false, ..look }.step();
        assert!(matches!(full, Step::Nothing | Step::Purge(_)), "{full:?}");
        look.step()
    }

    #[test]
    fn a_large_log_is_covered_by_a_snapshot_first_and_dropped_then() {
        assert_eq!(step(100, Some(7), Some(9), 9), Step::Nothing);
        assert_eq!(step(101, Some(7), None, 9), Step::Snapshot);
        assert_eq!(step(101, Some(7), Some(5), 9), Step::Snapshot);
        assert_eq!(step(101, Some(7), Some(6), 9), Step::Purge(6));
        // One entry that is larger than all that is kept.
        assert_eq!(step(101, Some(0), Some(6), 9), Step::Nothing);
        assert_eq!(step(101, None, Some(6), 9), Step::Nothing);
    }

    #[test]
    fn a_snapshot_is_due_after_so_many_entries_and_waits_for_its_turn_for_no_more_than_as_many_again() {
        assert_eq!(step(1, Some(0), None, 98), Step::Nothing);
        assert_eq!(step(1, Some(0), None, 99), Step::Snapshot);
        assert_eq!(step(1, Some(0), Some(99), 199), Step::Snapshot);
        assert_eq!(step(1, Some(0), Some(99), 299), Step::SnapshotNow);
        assert_eq!(step(201, Some(7), Some(5), 9), Step::SnapshotNow);
    }

    #[test]
    fn an_idle_log_is_trimmed_at_the_lower_limit_and_waits_for_its_turn() {
        let idle = |covered, is_taken| {
            let status = LogStatus {
                bytes: 90,
                bound: 100,
                wanted: 10,
                keep_from: Some(7),
                covered,
                applied: Some(9),
                every: 100,
                is_slow_to_replay: false,
                fits: true,
                is_taken,
            };
            status.step()
        };
        assert_eq!(idle(None, false), Step::Snapshot);
        assert_eq!(idle(None, true), Step::Nothing);
        assert_eq!(idle(Some(9), false), Step::Purge(6));
    }

    #[test]
    fn a_log_is_idle_until_it_grows_again() {
        let ((much, long), began) = (IDLE, Instant::now());
        let mut growth = Growth {
            bytes: 0,
            since: began,
        };
        assert!(!growth.is_idle(10 * much, began + long));
        assert!(growth.is_idle(10 * much + 1, began + 2 * long));
        // A purge does not hide the next growth.
        assert!(growth.is_idle(much, began + 2 * long));
        assert!(!growth.is_idle(2 * much, began + 3 * long));
    }
}
