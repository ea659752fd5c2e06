//! Bounds the requests of the waits that run at the same time.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::sleep,
};

/// How many waits poll at a time, and in each period. With more waits, each polls less often.
const AT_ONCE: u32 = 32;

pub(crate) struct Pace {
    period: Duration,
    turns: Semaphore,
    waits: AtomicU32,
}

/// One wait. It has a turn to poll, except while it pauses.
pub(super) struct Poller<'a> {
    pace: &'a Pace,
    turn: Option<SemaphorePermit<'a>>,
}

impl Pace {
    pub(crate) fn new(period: Duration) -> Self {
        Self {
            period,
            turns: Semaphore::new(AT_ONCE as usize),
            waits: AtomicU32::new(0),
        }
    }

    /// Adds a wait, and returns at its first turn.
    pub(super) async fn join(&self) -> Poller<'_> {
        self.waits.fetch_add(1, Ordering::Relaxed);
        let mut poller = Poller {
            pace: self,
            turn: None,
        };
        poller.turn = self.turns.acquire().await.ok();
        poller
    }
}

impl Poller<'_> {
    /// Sleeps for at most `limit`, and returns at the next turn.
    pub(super) async fn pause(&mut self, limit: Duration) {
        self.turn = None;
        let periods = self.pace.waits.load(Ordering::Relaxed).div_ceil(AT_ONCE);
        sleep((self.pace.period * periods).min(limit)).await;
        self.turn = self.pace.turns.acquire().await.ok();
    }
}

impl Drop for Poller<'_> {
    fn drop(&mut self) {
        self.pace.waits.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_waits_take_turns_and_the_last_one_polls_at_full_pace() {
        let (pace, began) = (Pace::new(Duration::from_secs(1)), Instant::now());
        let mut pollers = join_all((0..AT_ONCE).map(|_| pace.join())).await;
        let mut further = Box::pin(pace.join());
        assert!((&mut further).now_or_never().is_none());
        let mut last = pollers.pop().unwrap();
        tokio::join!(last.pause(Duration::MAX), async { drop(further.await) });
        assert_eq!(began.elapsed().as_secs(), 2);
        drop(pollers);
        last.pause(Duration::MAX).await;
        last.pause(Duration::ZERO).await;
        assert_eq!(began.elapsed().as_secs(), 3);
    }
}
