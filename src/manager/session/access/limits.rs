//! Per-runner rate limits on this manager, shared by all sessions of the runner.
//!
//! | resource | per second | burst | why a well-behaved runner stays below the limit |
//! |---|---|---|---|
//! | bytes read | 4 MiB | 64 MiB | if 20,000 agents all crash and restart, the reports take 15 MB, and are sent 6 times in the first minute |
//! | bytes proposed | 512 KiB | 8 MiB | the latest states of these agents take 2 MB, and a newer report replaces a queued one |
//! | connections | 1 | 30 | a runner tries each manager once, then pauses for up to 5 s; it opens one more connection for streams on request |
//! | audited hub denials | 1 | 30 | further requests are still denied, but not audited |
//!
//! Each frame is charged [`FRAME`] extra bytes, and each log entry [`ENTRY`] extra bytes, because small ones also cost time,
//! and each causes an event, of which only a limited number is retained.
//!
//! The manager reads no faster than the limit, so the network applies backpressure to the runner. A runner that stays over
//! the limit for [`OVERDRAWN`] is disconnected, and rejected for [`KEPT_OUT`]. Proposals over the limit are delayed, not
//! dropped. Samples, output, host information and certificate requests also have their own rate limits.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use crate::{
    command::Command,
    model::{ContainerId, LINK_CONNECTIONS},
    rate_limit::{RateLimit, TokenBucket},
    session::{Refusal, streams::proxy::ProxyPermits},
};

const HEARD: RateLimit = RateLimit {
    per_second: 4 << 20,
    saved: 64 << 20,
};

const PROPOSED: RateLimit = RateLimit {
    per_second: 512 << 10,
    saved: 8 << 20,
};

const CONNECTIONS: RateLimit = RateLimit {
    per_second: 1,
    saved: 30,
};

const REFUSALS: RateLimit = RateLimit {
    per_second: 1,
    saved: 30,
};

/// What a frame costs beside its bytes.
const FRAME: u64 = 100;

/// What an entry of the log costs beside its bytes.
const ENTRY: u64 = 4 << 10;

/// Connections of which the first frame is read at a time. It tells of all agents, and may be large.
const GREETINGS: usize = 4;

/// For how long a runner may say more than it may.
const OVERDRAWN: Duration = Duration::from_secs(10);

/// For how long a runner that was cut off is not let in by this manager.
const KEPT_OUT: Duration = Duration::from_secs(60);

/// So many runners are remembered before the first look at whom to forget.
const TIDY: usize = 1024;

#[derive(Debug)]
struct Spent {
    heard: TokenBucket,
    proposed: TokenBucket,
    connections: TokenBucket,
    refusals: TokenBucket,
    /// Since when it says more than it may.
    overdrawn: Option<Instant>,
    kept_out_until: Option<Instant>,
}

/// The rate and concurrency limits of one runner.
#[derive(Debug)]
pub(in crate::session) struct RunnerLimits {
    spent: Mutex<Spent>,
    greetings: Semaphore,
    /// Permits for the runner's streams to the hub. It needs one, but the previous stream may still be closing.
    pub hub_streams: Semaphore,
    /// Permits for its stream connections that have no session.
    pub detached: Semaphore,
    /// Permits for its agents' calls through the proxy.
    pub proxy_calls: ProxyPermits,
    /// Permits for their connections through links.
    pub links: Semaphore,
}

/// A runner said more than it may, for too long.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::session) struct TooMuch;

impl Default for RunnerLimits {
    fn default() -> Self {
        Self {
            spent: Mutex::new(Spent {
                heard: TokenBucket::full(HEARD),
                proposed: TokenBucket::full(PROPOSED),
                connections: TokenBucket::full(CONNECTIONS),
                refusals: TokenBucket::full(REFUSALS),
                overdrawn: None,
                kept_out_until: None,
            }),
            greetings: Semaphore::new(GREETINGS),
            hub_streams: Semaphore::new(2),
            detached: Semaphore::new(4),
            proxy_calls: ProxyPermits::default(),
            links: Semaphore::new(LINK_CONNECTIONS as usize),
        }
    }
}

impl RunnerLimits {
    fn lock(&self) -> MutexGuard<'_, Spent> {
        // Nothing panics while it is held.
        self.spent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has the first frame of a connection read in its turn, and counts it.
    pub(in crate::session) async fn greeted<E>(
        &self,
        frame: impl Future<Output = Result<Vec<u8>, E>>,
    ) -> Result<Vec<u8>, E> {
        // It is never closed.
        let _turn = self.greetings.acquire().await;
        let frame = frame.await?;
        // Who is to be cut off for it is told so when it wants to come in.
        let _ = self.hear(1, frame.len() as u64);
        Ok(frame)
    }

    /// The runner has connected, for a session or for streams.
    ///
    /// # Errors
    /// When it has to wait before it may.
    pub(in crate::session) fn come(&self) -> Result<(), Refusal> {
        self.connect().map_err(|wait| {
            let seconds = wait.as_secs() + 1;
            Refusal::for_now(format!(
                "this runner connects too often or has sent too much: it may reconnect in {seconds} s"
            ))
        })
    }

    /// As [`Self::come`], with the time that it has to wait.
    fn connect(&self) -> Result<(), Duration> {
        let mut spent = self.lock();
        let now = Instant::now();
        if let Some(until) = spent.kept_out_until.filter(|until| *until > now) {
            return Err(until - now);
        }
        let before = spent.connections;
        let wait = spent.connections.spend(1);
        if wait.is_zero() {
            return Ok(());
        }
        // Who is refused has had nothing.
        spent.connections = before;
        Err(wait)
    }

    /// The runner has said so many frames, of so many bytes together. Gives how long to listen to nothing more.
    ///
    /// # Errors
    /// [`TooMuch`] when it is to be cut off.
    pub(in crate::session) fn hear(&self, frames: u64, bytes: u64) -> Result<Duration, TooMuch> {
        let mut spent = self.lock();
        let (now, wait) = (Instant::now(), spent.heard.spend(bytes + frames * FRAME));
        if wait.is_zero() {
            // A moment's rest is none: half of it must be there again.
            if spent.heard.spent() <= HEARD.time(HEARD.saved) / 2 {
                spent.overdrawn = None;
            }
            return Ok(wait);
        }
        let since = *spent.overdrawn.get_or_insert(now);
        if now - since < OVERDRAWN {
            return Ok(wait);
        }
        spent.overdrawn = None;
        spent.kept_out_until = Some(now + KEPT_OUT);
        Err(TooMuch)
    }

    /// Waits until what the runner causes may be proposed.
    pub(in crate::session) async fn afford(&self, command: &Command) {
        let wait = self.lock().proposed.spend(command.bytes() as u64 + ENTRY);
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }

    /// Whether one more of its refusals goes into the audit.
    pub(super) fn may_note_refusal(&self) -> bool {
        self.lock().refusals.try_spend(1)
    }

    /// Whether the runner was cut off a short while ago.
    pub(in crate::session) fn is_kept_out(&self) -> bool {
        self.lock()
            .kept_out_until
            .is_some_and(|until| until > Instant::now())
    }

    /// Whether nothing has been spent.
    fn is_whole(&self) -> bool {
        let kept_out = self.is_kept_out();
        let spent = self.lock();
        let budgets = [spent.heard, spent.proposed, spent.connections, spent.refusals];
        !kept_out && budgets.iter().all(|budget| budget.spent().is_zero())
    }
}

/// The limits of all runners that connected recently.
#[derive(Debug, Default)]
pub(in crate::session) struct RunnerLimitsTable(Mutex<Remembered>);

#[derive(Debug, Default)]
struct Remembered {
    all: HashMap<ContainerId, Arc<RunnerLimits>>,
    tidy_at: usize,
}

impl RunnerLimitsTable {
    /// Those of a container's runner.
    pub(in crate::session) fn of(&self, container: ContainerId) -> Arc<RunnerLimits> {
        // Nothing panics while it is held.
        let mut remembered = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Remembered { all, tidy_at } = &mut *remembered;
        if all.len() >= TIDY.max(*tidy_at) {
            all.retain(|_, one| Arc::strong_count(one) > 1 || !one.is_whole());
            *tidy_at = 2 * all.len();
        }
        all.entry(container).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::pending,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use futures::future::join_all;
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::command::ContainerCommand;

    const SECOND: Duration = Duration::from_secs(1);

    /// The figures of the module, for a container with as many agents as a session takes reports of.
    #[tokio::test(start_paused = true)]
    async fn a_runner_whose_twenty_thousand_agents_crash_again_and_again_is_never_held_back() {
        let allowance = RunnerLimits::default();
        let reports = 20_000 * 3;
        let mut pause = SECOND;
        for _ in 0..20 {
            assert_eq!(allowance.hear(reports, reports * 250), Ok(Duration::ZERO));
            advance(pause).await;
            pause = (pause * 2).min(60 * SECOND);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_floods_is_slowed_down_then_cut_off_and_kept_out_for_a_while() {
        let allowance = RunnerLimits::default();
        let (began, mut heard) = (Instant::now(), 0);
        loop {
            heard += 1 << 20;
            match allowance.hear(1, (1 << 20) - FRAME) {
                Ok(wait) => advance(wait).await,
                Err(TooMuch) => break,
            }
        }
        assert!(began.elapsed() >= OVERDRAWN && began.elapsed() < OVERDRAWN + SECOND);
        let most = HEARD.saved + HEARD.per_second * 11;
        assert!(heard <= most, "{heard} bytes were read");
        assert_eq!(allowance.connect(), Err(KEPT_OUT));
        advance(KEPT_OUT).await;
        assert_eq!(allowance.connect(), Ok(()));
    }

    /// One that says again and again that its agent starts and runs made events as fast as the log took them, and those of
    /// everybody else were forgotten for them.
    #[tokio::test(start_paused = true)]
    async fn small_entries_come_slowly_in_the_long_run() {
        let allowance = RunnerLimits::default();
        let small = Command::Container(ContainerCommand::Leave {
            id: ContainerId(1),
            boot: 1,
        });
        let began = Instant::now();
        for _ in 0..10_000 {
            allowance.afford(&small).await;
        }
        assert!(began.elapsed() > 60 * SECOND, "{:?}", began.elapsed());
    }

    /// Each connection could have four megabytes held before anybody asked whose they were.
    #[tokio::test(start_paused = true)]
    async fn few_first_frames_of_one_runner_are_read_at_a_time() {
        let (allowance, reading) = (RunnerLimits::default(), AtomicUsize::new(0));
        let read = async || {
            let frame = allowance.greeted(async {
                reading.fetch_add(1, Ordering::Relaxed);
                pending::<Result<Vec<u8>, ()>>().await
            });
            timeout(SECOND, frame).await
        };
        let all = (0..5 * GREETINGS).map(|_| read());
        let first = timeout(SECOND / 2, join_all(all)).await;
        assert!(first.is_err());
        assert_eq!(reading.load(Ordering::Relaxed), GREETINGS);
        let large = async { Ok::<_, ()>(vec![0; HEARD.saved as usize]) };
        assert!(allowance.greeted(large).await.is_ok());
        assert!(!allowance.hear(1, 0).unwrap().is_zero(), "it counts");
    }

    #[tokio::test(start_paused = true)]
    async fn a_runner_connects_as_often_as_it_needs_to() {
        let allowance = RunnerLimits::default();
        for _ in 0..CONNECTIONS.saved {
            assert_eq!(allowance.connect(), Ok(()));
        }
        for _ in 0..10 {
            assert_eq!(allowance.connect(), Err(SECOND), "who is refused owes nothing");
        }
        advance(SECOND).await;
        assert_eq!(allowance.connect(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn budgets_outlast_sessions_and_are_forgotten_once_they_are_whole() {
        let allowances = RunnerLimitsTable::default();
        allowances
            .of(ContainerId(0))
            .hear(1, HEARD.saved - FRAME)
            .unwrap();
        for n in 1..TIDY as u64 {
            allowances.of(ContainerId(n));
        }
        let count = || allowances.0.lock().unwrap().all.len();
        assert_eq!(count(), TIDY);
        assert!(!allowances.of(ContainerId(0)).is_whole());
        allowances.of(ContainerId(TIDY as u64));
        assert_eq!(count(), 2, "what was spent is remembered");
    }
}
