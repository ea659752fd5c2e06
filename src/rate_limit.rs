//! What somebody else may cause: so much a second, of which some may be saved up.
//!
//! Whoever keeps to the pace never notices it, nor who is quiet and then has much to say at once.

use std::time::Duration;

use tokio::time::Instant;

/// So much a second, and what may be saved up of it.
#[derive(Debug, Clone, Copy)]
pub struct RateLimit {
    /// What comes each second.
    pub per_second: u64,
    /// What is there after a while in which nothing was spent.
    pub saved: u64,
}

impl RateLimit {
    /// The time in which so much comes.
    pub fn time(self, amount: u64) -> Duration {
        let nanos = u128::from(amount) * 1_000_000_000 / u128::from(self.per_second);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// What is left, as the time at which nothing of it will be spent any more.
#[derive(Debug, Clone, Copy)]
pub struct TokenBucket {
    pace: RateLimit,
    whole_at: Instant,
}

impl TokenBucket {
    /// Nothing is spent yet.
    pub fn full(pace: RateLimit) -> Self {
        let whole_at = Instant::now();
        Self { pace, whole_at }
    }

    /// How long it takes until nothing is spent any more.
    pub fn spent(&self) -> Duration {
        self.whole_at.saturating_duration_since(Instant::now())
    }

    /// Spends so much, and gives how long it takes until there is something left.
    pub fn spend(&mut self, amount: u64) -> Duration {
        self.whole_at = self.whole_at.max(Instant::now()) + self.pace.time(amount);
        self.spent().saturating_sub(self.pace.time(self.pace.saved))
    }

    /// Spends so much if it is there now, and says whether it was.
    pub fn try_spend(&mut self, amount: u64) -> bool {
        let mut after = *self;
        let is_there = after.spend(amount).is_zero();
        *self = if is_there { after } else { *self };
        is_there
    }
}

/// The former name of [`TokenBucket`].
#[deprecated(note = "use `rate_limit::TokenBucket`")]
pub type Budget = TokenBucket;

/// The former name of [`RateLimit`].
#[deprecated(note = "use `rate_limit::RateLimit`")]
pub type Pace = RateLimit;

impl TokenBucket {
    /// The former name of [`Self::full`].
    #[deprecated(note = "use `full`")]
    pub fn whole(pace: RateLimit) -> Self {
        Self::full(pace)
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
