//! What time it is for the log.
//!
//! Log time ends tokens, and lets kept answers and events go. No clock alone may move it:
//!
//! - managers compare their wall clocks every few seconds;
//! - a leader carries log time on by its monotonic clock, from where it was when that manager was elected. It moves it
//!   further only where most managers' clocks are further already, as they are after all managers were off;
//! - a manager whose clock is far from most others' is told of, and hands leadership over; see
//!   [`step_down`](super::step_down).
//!
//! A single manager has nobody to ask: there its wall clock counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::{
    core::Core,
    model::{ManagerId, Timestamp},
    peers::Members,
    replication::requests::ClockRequest,
};

/// Between two comparisons.
const COMPARE_EVERY: Duration = Duration::from_secs(5);

/// The same, while too few managers have answered to know what time it is.
const COMPARE_SOON: Duration = Duration::from_millis(250);

/// How long a comparison waits for an answer. A new leader that does not know the time waits for it, too.
const ANSWER: Duration = Duration::from_millis(250);

/// Clocks this far apart are told of, in milliseconds.
pub(crate) const TOGETHER: u64 = 5_000;

/// A manager whose clock is this far from most others' does not lead while another one can, in milliseconds.
const FAR_OFF: u64 = 60_000;

/// A manager's wall clock.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Clock").field(&self.now()).finish()
    }
}

impl Clock {
    /// This machine's.
    pub fn system() -> Self {
        Self(Arc::new(|| SystemTime::now().into()))
    }

    /// One that shows `wall` now.
    pub fn starting_at(wall: Timestamp) -> Self {
        let began = Instant::now();
        Self(Arc::new(move || wall.after(began.elapsed())))
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.0)()
    }
}

/// A timestamp that advances with the monotonic clock.
#[derive(Debug, Clone, Copy)]
struct ExtrapolatedTime {
    time: Timestamp,
    since: Instant,
}

impl ExtrapolatedTime {
    fn from(time: Timestamp) -> Self {
        let since = Instant::now();
        Self { time, since }
    }

    fn now(self) -> Timestamp {
        self.time.after(self.since.elapsed())
    }
}

/// What is known of the managers' clocks.
#[derive(Debug)]
pub(crate) struct Clocks {
    own: Clock,
    seen: Mutex<ClockComparison>,
}

#[derive(Debug, Default)]
struct ClockComparison {
    /// What most managers' clocks said when they were last compared.
    agreed: Option<ExtrapolatedTime>,
    /// How many milliseconds each clock was ahead of that.
    ahead: BTreeMap<ManagerId, i64>,
    /// Whether most voters' clocks are near each other: only then is it known who is wrong.
    most_are_near: bool,
    /// Log time as it was when this manager began to lead, and in which term that was.
    led: Option<(u64, ExtrapolatedTime)>,
}

impl Clocks {
    pub fn new(own: Clock) -> Self {
        Self {
            own,
            seen: Mutex::default(),
        }
    }

    /// This manager's wall clock.
    pub fn own(&self) -> Timestamp {
        self.own.now()
    }

    /// How many milliseconds a manager's clock is ahead of most managers', to a tenth of a second: what changes all the time
    /// would wake all who watch the status. `None` when it was not heard.
    pub fn ahead(&self, id: ManagerId) -> Option<i64> {
        let seen = self.seen();
        seen.ahead
            .get(&id)
            .map(|ahead| (ahead + 50).div_euclid(100) * 100)
    }

    /// Whether a manager's clock is so far from most others' that it should not lead.
    pub fn is_far_off(&self, id: ManagerId) -> bool {
        let seen = self.seen();
        seen.most_are_near && seen.ahead.get(&id).is_some_and(|ahead| is_far(*ahead))
    }

    fn is_known(&self) -> bool {
        self.seen().agreed.is_some()
    }

    /// Takes in how far clocks are ahead of this manager's. Nothing is learned from fewer than most of the voters.
    fn learn(&self, mut ahead: BTreeMap<ManagerId, i64>, voters: &BTreeSet<ManagerId>) {
        let mut known: Vec<_> = voters.iter().filter_map(|id| ahead.get(id).copied()).collect();
        if known.len() * 2 <= voters.len() {
            return;
        }
        known.sort_unstable();
        // Of two in the middle the earlier one: log time never goes back.
        let middle = known[(known.len() - 1) / 2];
        ahead.values_mut().for_each(|one| *one -= middle);
        let near = known.iter().filter(|one| !is_far(**one - middle)).count();
        let own = self.own.now().0;
        let mut seen = self.seen();
        seen.agreed = Some(ExtrapolatedTime::from(Timestamp(
            own.saturating_add_signed(middle),
        )));
        seen.ahead = ahead;
        seen.most_are_near = near * 2 > voters.len();
    }

    /// Log time for the leader of `term`; `reached` is how far it has come by what is applied here.
    fn log_time(&self, term: u64, reached: Timestamp) -> Timestamp {
        let mut seen = self.seen();
        let led = seen.led.filter(|(led, _)| *led == term).map(|(_, since)| since);
        // A new leader may still apply entries of the one before, and with them a later time. A new cluster has no time yet.
        let reached = (reached > Timestamp::default()).then(|| ExtrapolatedTime::from(reached));
        // It goes on from wherever it was moved to: most clocks may be earlier ones at the next comparison. Of equal times
        // the last one is taken, or each entry would drop the part of a millisecond that has passed.
        let times = [seen.agreed, reached, led].into_iter().flatten();
        let latest = times.max_by_key(|time| time.now());
        let carried = latest.unwrap_or_else(|| ExtrapolatedTime::from(self.own.now()));
        seen.led = Some((term, carried));
        carried.now()
    }

    fn seen(&self) -> MutexGuard<'_, ClockComparison> {
        // No section panics half-way.
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many milliseconds a clock is ahead that showed `theirs` during a round trip that began at `mine`.
///
/// It is zero if the clocks may be equal. A link that is slower in one direction would otherwise move log time, and fire timers early.
fn offset(theirs: Timestamp, mine: Timestamp, round_trip: Duration) -> i64 {
    let rounding = Duration::from_millis(1);
    if (mine..=mine.after(round_trip + rounding)).contains(&theirs) {
        return 0;
    }
    // Times are far below 2^63.
    theirs
        .0
        .cast_signed()
        .wrapping_sub(mine.after(round_trip / 2).0.cast_signed())
}

fn is_far(ahead: i64) -> bool {
    ahead.unsigned_abs() > FAR_OFF
}

impl Core {
    /// What this leader's next proposals are stamped with.
    pub(crate) async fn log_time(&self) -> Timestamp {
        planted!(LogTimeGoesBack => return self.clocks.own(););
        if !self.clocks.is_known() {
            self.compare_clocks().await;
        }
        let term = self.raft.metrics().borrow_watched().current_term;
        let last = *self.shared.applied_time();
        self.clocks.log_time(term, last)
    }

    /// Asks the other managers what time it is.
    async fn compare_clocks(&self) {
        let asked = self.others().into_iter().map(async |(id, member)| {
            let (mine, began) = (self.clocks.own(), Instant::now());
            let answer = self.peers.control(id, &member).ask(&ClockRequest, ANSWER).await;
            answer
                .ok()
                .map(|theirs| (id, offset(theirs, mine, began.elapsed())))
        });
        let answers = join_all(asked).await.into_iter().flatten();
        let ahead = answers.chain([(self.me.id, 0)]).collect();
        let voters = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().voter_ids().collect()
        };
        self.clocks.learn(ahead, &voters);
    }
}

/// Compares the clocks again and again, and tells of each that is wrong once.
pub(crate) async fn run(core: Arc<Core>) {
    let mut told = BTreeSet::new();
    loop {
        core.compare_clocks().await;
        let ahead = core.clocks.seen().ahead.clone();
        let wrong = |(_, ahead): &(&ManagerId, &i64)| ahead.unsigned_abs() > TOGETHER;
        for (id, ahead) in ahead.iter().filter(wrong) {
            if told.insert(*id) {
                warn!(
                    manager = id,
                    ahead_ms = ahead,
                    "a manager's wall clock differs from that of most managers: correct the clock, preferably with NTP"
                );
            }
        }
        told.retain(|id| ahead.get(id).is_some_and(|ahead| wrong(&(id, ahead))));
        let known = core.clocks.is_known();
        sleep(if known { COMPARE_EVERY } else { COMPARE_SOON }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_asymmetric_link_is_not_taken_for_a_clock_offset() {
        let offset_of = |theirs| offset(Timestamp(theirs), Timestamp(1000), Duration::from_millis(200));
        assert_eq!([1000, 1190, 900, 6100].map(offset_of), [0, 0, -200, 5000]);
    }

    const YEAR: i64 = 365 * 24 * 3_600_000;
    const NOW: Timestamp = Timestamp(1_700_000_000_000);

    /// Clocks as manager 1 sees them, of three voters.
    fn clocks(ahead: &[(ManagerId, i64)]) -> Clocks {
        let clocks = Clocks::new(Clock::starting_at(NOW));
        clocks.learn(ahead.iter().copied().collect(), &[1, 2, 3].into());
        clocks
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_whose_clock_is_a_year_ahead_does_not_take_the_log_there() {
        let clocks = clocks(&[(1, 0), (2, -YEAR), (3, 40 - YEAR)]);
        let true_time = Timestamp(NOW.0 - YEAR.unsigned_abs());
        let reached = Timestamp(true_time.0 - 1_000);
        assert_eq!(clocks.log_time(7, reached).0, true_time.0 + 40);
        assert!(clocks.is_far_off(1) && !clocks.is_far_off(2));
        // However many entries there are, it goes as fast as the monotonic clock.
        for _ in 0..200 {
            clocks.log_time(7, reached);
        }
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(clocks.log_time(7, reached).0, true_time.0 + 3_040);
    }

    #[tokio::test(start_paused = true)]
    async fn log_time_catches_up_after_all_managers_were_off_and_never_stands_still() {
        let clocks = clocks(&[(1, 0), (2, 10), (3, -10)]);
        let days_ago = Timestamp(NOW.0 - 3 * 24 * 3_600_000);
        assert_eq!(clocks.log_time(1, days_ago), NOW);
        let ahead = Timestamp(NOW.0 + 60_000);
        assert_eq!(clocks.log_time(2, ahead), ahead);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(clocks.log_time(2, ahead).0, ahead.0 + 1_000);
    }

    #[tokio::test(start_paused = true)]
    async fn log_time_goes_on_when_most_clocks_are_earlier_ones_than_before() {
        let clocks = clocks(&[(1, 0), (2, 60_000), (3, 60_000)]);
        assert_eq!(clocks.log_time(1, NOW).0, NOW.0 + 60_000);
        clocks.learn([(1, 0), (2, 60_000)].into(), &[1, 2, 3].into());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(clocks.log_time(1, NOW).0, NOW.0 + 61_000);
    }

    /// It stood still for as long as the leader before had been ahead, and no roll-out ended meanwhile.
    #[tokio::test(start_paused = true)]
    async fn log_time_goes_on_from_entries_that_a_new_leader_applies_late() {
        let clocks = clocks(&[(1, 0), (2, 0), (3, 0)]);
        assert_eq!(clocks.log_time(2, NOW), NOW);
        let late = Timestamp(NOW.0 + 560_000);
        let mut reached = late;
        for _ in 0..=2_000 {
            reached = reached.max(clocks.log_time(2, reached));
            tokio::time::advance(Duration::from_micros(500)).await;
        }
        assert_eq!(reached.since(late), Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn of_two_clocks_that_disagree_the_earlier_one_counts_and_nobody_is_blamed() {
        let clocks = clocks(&[(1, 0), (2, YEAR)]);
        assert_eq!(clocks.log_time(1, Timestamp(1)), NOW);
        assert_eq!(clocks.ahead(2), Some(YEAR));
        assert!(!clocks.is_far_off(1) && !clocks.is_far_off(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_cluster_begins_with_the_time_of_most() {
        let clocks = clocks(&[(1, 0), (2, -YEAR), (3, -YEAR)]);
        let most = Timestamp(NOW.0 - YEAR.unsigned_abs());
        assert_eq!(clocks.log_time(1, Timestamp::default()), most);
    }

    #[tokio::test(start_paused = true)]
    async fn one_clock_of_three_says_nothing() {
        let clocks = clocks(&[(1, 0)]);
        assert!(!clocks.is_known());
        let reached = Timestamp(5);
        assert_eq!(clocks.log_time(1, reached), reached);
    }
}
