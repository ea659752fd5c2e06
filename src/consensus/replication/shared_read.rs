//! A rate-limited linearizable read, for requests from clients that are not authenticated yet.

use std::time::Duration;

use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep_until, timeout_at},
};

use crate::{Consensus, DEADLINE, ReadError};

/// The least time between two confirming reads.
const CONFIRM_EVERY: Duration = Duration::from_millis(100);

/// How many requests with unknown tokens may wait for a confirmation.
const MAX_WAITING: usize = 256;

/// A linearizable read that is shared by all requests that need one at about the same time.
#[derive(Debug)]
pub struct SharedRead {
    last: Mutex<Option<Round>>,
    waiting: Semaphore,
}

/// One such read.
#[derive(Debug)]
struct Round {
    started: Instant,
    ended: Instant,
    result: Result<(), ReadError>,
}

impl Default for SharedRead {
    fn default() -> Self {
        Self {
            last: Mutex::new(None),
            waiting: Semaphore::new(MAX_WAITING),
        }
    }
}

impl SharedRead {
    /// Returns once the local state holds everything acknowledged before this call.
    ///
    /// # Errors
    /// As [`Consensus::read`], all in all within its deadline; `Overloaded` when too many wait already.
    pub async fn up_to_date(&self, consensus: &Consensus) -> Result<(), ReadError> {
        self.up_to_date_by(consensus.read()).await
    }

    async fn up_to_date_by<T>(
        &self,
        read: impl Future<Output = Result<T, ReadError>>,
    ) -> Result<(), ReadError> {
        let arrived = Instant::now();
        // A read that began earlier proves nothing for this call, except that there is no quorum.
        let enough =
            |last: &Round| last.started >= arrived || (last.result.is_err() && last.ended >= arrived);
        self.round(read, arrived + DEADLINE, enough).await
    }

    /// Whether a quorum confirmed a read just now, or confirms one by `deadline`.
    ///
    /// # Errors
    /// As [`up_to_date`](Self::up_to_date).
    pub async fn lately(&self, consensus: &Consensus, deadline: Instant) -> Result<(), ReadError> {
        self.lately_by(consensus.read(), deadline).await
    }

    async fn lately_by<T>(
        &self,
        read: impl Future<Output = Result<T, ReadError>>,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let arrived = Instant::now();
        let enough = |last: &Round| last.ended + CONFIRM_EVERY > arrived;
        self.round(read, deadline, enough).await
    }

    async fn round<T>(
        &self,
        read: impl Future<Output = Result<T, ReadError>>,
        deadline: Instant,
        enough: impl Fn(&Round) -> bool,
    ) -> Result<(), ReadError> {
        let late = |_| ReadError::NoQuorum("no response in time".into());
        let _place = self.waiting.try_acquire().map_err(|_| ReadError::Overloaded)?;
        let mut last = timeout_at(deadline, self.last.lock()).await.map_err(late)?;
        if let Some(last) = &*last {
            if enough(last) {
                return last.result.clone();
            }
            sleep_until(deadline.min(last.started + CONFIRM_EVERY)).await;
        }
        let started = Instant::now();
        let read = timeout_at(deadline, read).await;
        let result = read.map_err(late).and_then(|read| read.map(|_| ()));
        *last = Some(Round {
            started,
            ended: Instant::now(),
            result: result.clone(),
        });
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_waited_for_a_failed_round_shares_it_and_nobody_waits_for_two() {
        use std::sync::atomic::{AtomicUsize, Ordering};
        let (confirm, reads) = (SharedRead::default(), AtomicUsize::new(0));
        let fails = || async {
            reads.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(DEADLINE).await;
            Err::<(), _>(ReadError::NoQuorum("x".into()))
        };
        let ask = async |after: Duration| {
            tokio::time::sleep(after).await;
            let began = Instant::now();
            let result = confirm.up_to_date_by(fails()).await;
            assert!(matches!(result, Err(ReadError::NoQuorum(_))));
            assert!(began.elapsed() <= DEADLINE, "{:?}", began.elapsed());
        };
        let second = Duration::from_secs(1);
        tokio::join!(ask(Duration::ZERO), ask(second), ask(second));
        assert_eq!(reads.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_that_began_earlier_confirms_nothing() {
        let confirm = SharedRead::default();
        let reads = std::sync::atomic::AtomicUsize::new(0);
        let works = || async {
            reads.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(50)).await;
            Ok(())
        };
        let late = async |after: u64| {
            tokio::time::sleep(Duration::from_millis(after)).await;
            confirm.up_to_date_by(works()).await.unwrap();
        };
        tokio::join!(late(0), late(10), late(20));
        assert_eq!(reads.load(std::sync::atomic::Ordering::Relaxed), 2);
        let lately = confirm.lately_by(works(), Instant::now() + DEADLINE);
        lately.await.unwrap();
        assert_eq!(
            reads.load(std::sync::atomic::Ordering::Relaxed),
            2,
            "just found out"
        );
    }
}
