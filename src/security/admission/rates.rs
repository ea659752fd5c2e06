//! How often something may be done for each source.

use std::{
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

use super::connections::source;
use crate::rate_limit::{RateLimit, TokenBucket};

/// Nobody can choose an address that shares its budget with somebody else's.
const BUDGETS: usize = 1024;

/// A budget for each source. Their number is fixed, so that strangers can't make it grow; two sources may share one.
#[derive(Debug)]
pub struct SourceRates {
    places: RandomState,
    budgets: Box<[Mutex<TokenBucket>]>,
}

impl SourceRates {
    /// Each source may do it so often a second, after so many times at once.
    pub fn new(per_second: u64, saved: u64) -> Self {
        let pace = RateLimit { per_second, saved };
        Self {
            places: RandomState::new(),
            budgets: (0..BUDGETS)
                .map(|_| Mutex::new(TokenBucket::full(pace)))
                .collect(),
        }
    }

    /// Whether something may be done once more for whoever is at this address. If so, it is counted.
    pub fn admit(&self, address: IpAddr) -> bool {
        // The remainder is below `BUDGETS`.
        let place = self.places.hash_one(source(address)) % BUDGETS as u64;
        let Some(budget) = self.budgets.get(usize::try_from(place).unwrap_or_default()) else {
            return true;
        };
        // Nothing panics while it is held.
        let mut budget = budget.lock().unwrap_or_else(PoisonError::into_inner);
        let before = *budget;
        if budget.spend(1).is_zero() {
            return true;
        }
        // Who is refused has had nothing.
        *budget = before;
        false
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_source_has_no_more_than_its_own() {
        let rates = SourceRates::new(10, 50);
        let of = |last: u8| IpAddr::from([10, 0, 0, last]);
        let admitted = |address| (0..1000).filter(|_| rates.admit(address)).count();
        assert_eq!(admitted(of(66)), 50);
        let others = (0..20).filter(|last| rates.admit(of(*last))).count();
        assert!(others >= 18, "{others} of 20");
        advance(Duration::from_secs(2)).await;
        assert_eq!(admitted(of(66)), 20);
    }
}
