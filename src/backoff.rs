//! Pauses between attempts, which grow from failure to failure.
//!
//! The first pause is at most `first`, and the bound doubles up to `most`. [`Backoff::pause`] draws the pause evenly
//! from zero to the bound, so that many who failed together do not come back together. [`Backoff::whole`] is for
//! whoever is alone, and for a person who is told how long it takes.

use std::time::Duration;

/// How often something failed, and the pause that follows.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    most: Duration,
    failures: u32,
}

impl Backoff {
    /// Nothing has failed yet.
    pub const fn new(first: Duration, most: Duration) -> Self {
        Self {
            first,
            most,
            failures: 0,
        }
    }

    /// Notes a failure and draws the pause that follows it.
    pub fn pause(&mut self) -> Duration {
        self.next_max_delay().mul_f64(rand::random::<f64>())
    }

    /// Notes a failure and gives the bound of the pause that follows it.
    pub fn next_max_delay(&mut self) -> Duration {
        let doubled = self.first.saturating_mul(2u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        doubled.min(self.most)
    }

    /// Begins again with short pauses.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

impl Backoff {
    /// The former name of [`Self::next_max_delay`].
    #[deprecated(note = "use `next_max_delay`")]
    pub fn whole(&mut self) -> Duration {
        self.next_max_delay()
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
