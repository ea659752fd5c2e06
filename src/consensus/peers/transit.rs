//! How long a question was on its way.
//!
//! A connection may hold what was said over it back for long: the network broke, or this process stood still. Who asked
//! has given up by then and asked again, or gone on; to do it now would undo what came since. The two ends have no
//! clock in common, but each has one that began with the connection. What a frame's arrival is later by its own end's
//! clock than its sending was by the other's, beyond the least that was seen, it was delayed.

use std::time::Duration;

use tokio::time::Instant;

use crate::model::whole_millis;

/// Clocks differ by less than a millisecond in so many.
const DRIFT: i64 = 1_000;

/// The answering end of a connection.
#[derive(Debug)]
pub(super) struct Transit {
    began: Instant,
    /// The least difference of the clocks, in milliseconds, and when it was seen, by the clock of this end.
    least: (i64, i64),
}

impl Transit {
    /// The connection begins now.
    pub fn start() -> Self {
        Self {
            began: Instant::now(),
            least: (0, 0),
        }
    }

    /// How long a frame was delayed that arrives now and was sent `sent` milliseconds after the connection's beginning
    /// by the clock of the other end.
    pub fn delay(&mut self, sent: u64) -> Duration {
        let now = signed(whole_millis(self.began.elapsed()));
        let apart = now.saturating_sub(signed(sent));
        let (seen, at) = self.least;
        // Whole milliseconds: the rest of the time counts at a later frame.
        let rise = (now - at) / DRIFT;
        self.least = (seen.saturating_add(rise), at + rise * DRIFT);
        if apart <= self.least.0 {
            self.least = (apart, now);
        }
        Duration::from_millis(apart.abs_diff(self.least.0))
    }
}

/// What does not fit is of a liar, or of a time that never comes.
fn signed(millis: u64) -> i64 {
    i64::try_from(millis).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn what_counts_is_the_time_beyond_the_quickest() {
        let mut transit = Transit::start();
        // The other end's clock began 300 ms earlier.
        advance(SECOND).await;
        assert_eq!(transit.delay(1_300), Duration::ZERO);
        advance(SECOND).await;
        assert!(transit.delay(2_295) < Duration::from_millis(6));
        // Sent at once, and held back.
        advance(10 * SECOND).await;
        assert!(transit.delay(2_300) >= 9 * SECOND);
        assert!(
            transit.delay(12_300) < SECOND / 10,
            "nothing is learned from that"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn clocks_that_differ_a_little_delay_nothing() {
        let mut transit = Transit::start();
        for n in 1..=10_000 {
            advance(10 * SECOND).await;
            // 5 ms slower in 10 s.
            assert!(transit.delay(n * 9_995) < Duration::from_millis(10), "{n}");
        }
        assert_eq!(transit.delay(u64::MAX), Duration::ZERO);
    }

    /// Each question forgot the time since the one before, in which the clocks had come apart.
    #[tokio::test(start_paused = true)]
    async fn clocks_that_differ_a_little_delay_nothing_however_often_is_asked() {
        let mut transit = Transit::start();
        for n in 1..=20_000 {
            advance(SECOND / 2).await;
            // 5 ms slower in 10 s.
            let delay = transit.delay(n * 500 - n / 4);
            assert!(delay < Duration::from_millis(10), "{n}: {delay:?}");
        }
    }
}
