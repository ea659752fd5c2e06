//! Limits the processor time that new sessions spend on their placements.
//!
//! When a manager fails, thousands of runners reconnect together, and each needs work that grows with its placements. Done all at
//! once, that work would delay Raft and the heartbeats of open sessions, whose runners would then reconnect too.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep_until},
};

use crate::rate_limit::{RateLimit, TokenBucket};

/// The work that may be done without a pause, in microseconds.
const BURST: u64 = 20_000;

/// The most that one turn is charged, in microseconds. A longer one has probably been interrupted by a pause of the process.
const MAX_CHARGE: u64 = 50_000;

/// The pause before the next turn after [`Pacer::give_way`]. About 40 turns a second remain, so the queue is never starved.
const GIVE_WAY: Duration = Duration::from_millis(25);

/// Gives out turns one at a time and in order, with pauses that keep them to a share of the time.
#[derive(Debug)]
pub(in crate::session) struct Pacer {
    budget: Mutex<Budget>,
    gives_way: AtomicBool,
}

#[derive(Debug)]
struct Budget {
    micros: TokenBucket,
    paused_until: Instant,
}

/// The time until this is dropped is charged to the pacer. Do not hold it across an `await`.
#[derive(Debug)]
pub(in crate::session) struct Turn<'a> {
    budget: MutexGuard<'a, Budget>,
    began: Instant,
}

impl Pacer {
    /// Limits the turns to `percent` of one core.
    pub(in crate::session) fn new(percent: u64) -> Self {
        let budget = Mutex::new(Budget {
            micros: TokenBucket::full(RateLimit {
                per_second: percent * 10_000,
                saved: BURST,
            }),
            paused_until: Instant::now(),
        });
        Self {
            budget,
            gives_way: AtomicBool::new(false),
        }
    }

    /// Whether a new turn would have to wait for another one.
    pub(in crate::session) fn is_busy(&self) -> bool {
        self.budget.try_lock().is_err()
    }

    /// Delays the next turn in favour of more urgent work. It has no effect on an idle pacer.
    pub(in crate::session) fn give_way(&self) {
        if self.is_busy() {
            self.gives_way.store(true, Ordering::Relaxed);
        }
    }

    /// Waits for a turn. Safe to cancel.
    pub(in crate::session) async fn turn(&self) -> Turn<'_> {
        let mut budget = self.budget.lock().await;
        if self.gives_way.swap(false, Ordering::Relaxed) {
            budget.paused_until = budget.paused_until.max(Instant::now() + GIVE_WAY);
        }
        if budget.paused_until > Instant::now() {
            sleep_until(budget.paused_until).await;
        }
        let began = Instant::now();
        Turn { budget, began }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let took = self.began.elapsed().min(Duration::from_micros(MAX_CHARGE));
        let pause = self.budget.micros.spend(took.as_micros() as u64);
        self.budget.paused_until = Instant::now() + pause;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::time::advance;

    use super::*;

    async fn work(pacer: &Pacer, millis: u64) {
        let _turn = pacer.turn().await;
        advance(Duration::from_millis(millis)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn turns_take_their_share_of_the_time_after_a_burst() {
        let pacer = Pacer::new(25);
        work(&pacer, 10).await;
        assert!(pacer.turn().now_or_never().is_some());
        let began = Instant::now();
        for _ in 0..100 {
            work(&pacer, 10).await;
        }
        assert!((3_800..=4_100).contains(&began.elapsed().as_millis()));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_pacer_gives_way_and_its_turns_continue() {
        let pacer = Pacer::new(25);
        pacer.give_way();
        let turn = pacer.turn().now_or_never().unwrap();
        (0..1_000).for_each(|_| pacer.give_way());
        drop(turn);
        let began = Instant::now();
        for _ in 0..10 {
            drop(pacer.turn().await);
        }
        assert_eq!(began.elapsed(), GIVE_WAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_process_does_not_block_later_turns() {
        let pacer = Pacer::new(25);
        work(&pacer, 60_000).await;
        let began = Instant::now();
        work(&pacer, 0).await;
        assert!(began.elapsed() < Duration::from_millis(200));
    }
}
