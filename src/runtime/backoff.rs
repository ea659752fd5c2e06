//! Exponential backoff with jitter.
//!
//! The maximum delay starts at `first` and doubles with each failure, up to `most`. [`Backoff::pause`] picks a delay uniformly
//! between zero and that maximum, so that clients that failed together do not retry together. [`Backoff::next_max_delay`] has
//! no jitter: use it for a single client, or when the delay is shown to a user.

use std::time::{Duration, SystemTime};

use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::{HeaderMap, RETRY_AFTER};

/// The delay that a response asks for, [in seconds or as a date](https://www.rfc-editor.org/rfc/rfc9110#section-10.2.3).
/// The caller must limit it.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse::<u64>() {
        return Some(Duration::from_secs(seconds));
    }
    let date = DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(
        SystemTime::try_from(date)
            .ok()?
            .duration_since(now)
            .unwrap_or_default(),
    )
}

/// Counts failures and computes the delay before the next attempt.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    most: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff with no failures.
    pub const fn new(first: Duration, most: Duration) -> Self {
        Self {
            first,
            most,
            failures: 0,
        }
    }

    /// Records a failure and returns a random delay, up to the current maximum.
    pub fn pause(&mut self) -> Duration {
        self.next_max_delay().mul_f64(rand::random::<f64>())
    }

    /// Records a failure and returns the maximum delay before the next attempt.
    pub fn next_max_delay(&mut self) -> Duration {
        let doubled = self.first.saturating_mul(2u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        doubled.min(self.most)
    }

    /// Resets the maximum delay to `first`.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_the_most_and_start_over() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
        let bounds: Vec<u64> = (0..8)
            .map(|_| {
                let drawn = backoff.clone().pause();
                let bound = backoff.next_max_delay();
                assert!(drawn <= bound, "{drawn:?}");
                bound.as_secs()
            })
            .collect();
        assert_eq!(bounds, [1, 2, 4, 8, 16, 32, 60, 60]);
        backoff.reset();
        assert_eq!(backoff.next_max_delay(), Duration::from_secs(1));
    }

    #[test]
    fn who_failed_together_does_not_come_back_together() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
        let early = (0..1000).filter(|_| backoff.clone().pause() < Duration::from_millis(500));
        // Half of them; the bounds are far beyond chance.
        assert!((300..700).contains(&early.count()));
    }
}
