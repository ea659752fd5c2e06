//! Token-bucket rate limits, for work that other parties can cause.
//!
//! A caller that stays within the rate is never delayed. A caller that was idle may send a burst, up to the bucket's size.

use std::time::Duration;

use tokio::time::Instant;

/// A rate per second and a burst size.
#[derive(Debug, Clone, Copy)]
pub struct RateLimit {
    /// The number of tokens added per second.
    pub per_second: u64,
    /// The burst size: the number of tokens in a full bucket.
    pub saved: u64,
}

impl RateLimit {
    /// Returns the time needed to refill `amount` tokens.
    pub fn time(self, amount: u64) -> Duration {
        let nanos = u128::from(amount) * 1_000_000_000 / u128::from(self.per_second);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A token bucket. Its level is stored as the time at which it will be full again.
#[derive(Debug, Clone, Copy)]
pub struct TokenBucket {
    pace: RateLimit,
    whole_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn full(pace: RateLimit) -> Self {
        let whole_at = Instant::now();
        Self { pace, whole_at }
    }

    /// Returns the time until the bucket is full again.
    pub fn spent(&self) -> Duration {
        self.whole_at.saturating_duration_since(Instant::now())
    }

    /// Takes `amount` tokens, going into debt if necessary. Returns the time until the debt is repaid.
    pub fn spend(&mut self, amount: u64) -> Duration {
        self.whole_at = self.whole_at.max(Instant::now()) + self.pace.time(amount);
        self.spent().saturating_sub(self.pace.time(self.pace.saved))
    }

    /// Takes `amount` tokens if they are available now. Returns whether they were taken.
    pub fn try_spend(&mut self, amount: u64) -> bool {
        let mut after = *self;
        let is_there = after.spend(amount).is_zero();
        *self = if is_there { after } else { *self };
        is_there
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_saved_is_there_at_once_and_the_rest_as_it_comes() {
        const SECOND: Duration = Duration::from_secs(1);
        let mut budget = TokenBucket::full(RateLimit {
            per_second: 10,
            saved: 30,
        });
        assert_eq!(budget.spend(30), Duration::ZERO);
        assert_eq!(budget.spend(20), 2 * SECOND);
        advance(2 * SECOND).await;
        assert_eq!(budget.spend(10), SECOND);
        advance(100 * SECOND).await;
        // No more is saved up than may be.
        assert_eq!((budget.spent(), budget.spend(40)), (Duration::ZERO, SECOND));
    }
}
