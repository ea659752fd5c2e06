//! How much of something the holders of tokens may have at a time: connections, requests under way, bytes of bodies.
//!
//! One token has half of it at most. Viewers and agents leave a quarter to operators and admins, and operators an eighth to
//! admins: however greedy the others are, whoever has to end it gets in. Tokens are told apart as in [`rate`](super::rate),
//! so that strangers can't make the table grow.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::model::{Role, TokenId};

/// Ids are random: a few dozen tokens hardly ever share one of so many.
const BUCKETS: usize = 4096;

/// Something of which there is only so much.
#[derive(Debug)]
pub struct Quota {
    most: u64,
    taken: AtomicU64,
    by_token: Box<[AtomicU64]>,
}

/// One token's share of a [`Quota`], which is released on drop.
#[derive(Debug)]
pub struct QuotaPermit {
    quota: Arc<Quota>,
    bucket: usize,
    /// The permit cannot grow the quota's total usage beyond this value.
    ceiling: u64,
    taken: u64,
}

/// Takes so much more, unless it would be more than `most`.
fn take(count: &AtomicU64, amount: u64, most: u64) -> bool {
    let more = |taken: u64| taken.checked_add(amount).filter(|taken| *taken <= most);
    count
        .try_update(Ordering::Relaxed, Ordering::Relaxed, more)
        .is_ok()
}

impl Quota {
    /// So much of it in all.
    pub fn new(most: u64) -> Arc<Self> {
        Arc::new(Self {
            most,
            taken: AtomicU64::new(0),
            by_token: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect(),
        })
    }

    /// How much there is in all.
    pub fn most(&self) -> u64 {
        self.most
    }

    /// Nothing yet, for the holder of a token.
    pub fn share(self: &Arc<Self>, token: TokenId, role: Role) -> QuotaPermit {
        let kept = match role {
            Role::Admin => 0,
            Role::Operator => self.most / 8,
            Role::Viewer | Role::Agent | Role::Caller => self.most / 4,
        };
        QuotaPermit {
            quota: Arc::clone(self),
            // The remainder is below `BUCKETS`.
            bucket: usize::try_from(token.0 % BUCKETS as u64).unwrap_or_default(),
            ceiling: self.most - kept,
            taken: 0,
        }
    }

    /// So much of it for the holder of a token, if there is as much left.
    pub fn take(self: &Arc<Self>, token: TokenId, role: Role, amount: u64) -> Option<QuotaPermit> {
        let mut share = self.share(token, role);
        share.take(amount).then_some(share)
    }
}

impl QuotaPermit {
    fn mine(&self) -> Option<&AtomicU64> {
        self.quota.by_token.get(self.bucket)
    }

    /// Moves all that was taken into a new share, which can be dropped earlier than this one.
    #[must_use]
    pub fn split_off(&mut self) -> Self {
        Self {
            quota: Arc::clone(&self.quota),
            bucket: self.bucket,
            ceiling: self.ceiling,
            taken: std::mem::take(&mut self.taken),
        }
    }

    /// Takes so much more, if there is as much left.
    pub fn take(&mut self, amount: u64) -> bool {
        let most_of_one = self.quota.most.div_ceil(2);
        let Some(mine) = self.mine().filter(|mine| take(mine, amount, most_of_one)) else {
            return false;
        };
        if !take(&self.quota.taken, amount, self.ceiling) {
            mine.fetch_sub(amount, Ordering::Relaxed);
            return false;
        }
        self.taken += amount;
        true
    }
}

impl Drop for QuotaPermit {
    fn drop(&mut self) {
        // Every request without a body has an empty permit, and all threads share these counters.
        if self.taken == 0 {
            return;
        }
        if let Some(mine) = self.mine() {
            mine.fetch_sub(self.taken, Ordering::Relaxed);
        }
        self.quota.taken.fetch_sub(self.taken, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many shares of one each these tokens get, one after the other.
    fn greedy(quota: &Arc<Quota>, role: Role, tokens: std::ops::Range<u64>) -> Vec<QuotaPermit> {
        let of_one = |token| std::iter::from_fn(move || quota.take(TokenId(token), role, 1));
        tokens.flat_map(of_one).collect()
    }

    /// One viewer had all watches, and the admin got none.
    #[test]
    fn a_token_has_half_and_the_last_places_are_for_those_who_can_end_it() {
        let quota = Quota::new(1000);
        let first = greedy(&quota, Role::Viewer, 1..2);
        assert_eq!(first.len(), 500);
        let viewers = greedy(&quota, Role::Viewer, 2..9);
        assert_eq!(first.len() + viewers.len(), 750);
        assert!(greedy(&quota, Role::Agent, 10..11).is_empty());
        let operators = greedy(&quota, Role::Operator, 20..29);
        assert_eq!(operators.len(), 125);
        let admins = greedy(&quota, Role::Admin, 30..31);
        assert_eq!(admins.len(), 125);
        drop((first, viewers, operators, admins));
        assert_eq!(greedy(&quota, Role::Admin, 1..9).len(), 1000);
    }

    #[test]
    fn a_share_grows_while_there_is_room_and_gives_all_of_it_back() {
        let quota = Quota::new(100);
        let mut share = quota.share(TokenId(1), Role::Admin);
        assert!(share.take(30) && share.take(20) && !share.take(1) && !share.take(u64::MAX));
        assert!(quota.take(TokenId(2), Role::Admin, 51).is_none());
        let other = quota.take(TokenId(2), Role::Admin, 50).unwrap();
        assert!(quota.take(TokenId(3), Role::Admin, 1).is_none());
        drop((share, other));
        assert_eq!(quota.taken.load(Ordering::Relaxed), 0);
        assert!(quota.by_token.iter().all(|one| one.load(Ordering::Relaxed) == 0));
    }

    #[test]
    fn where_there_is_one_place_anybody_may_have_it() {
        let quota = Quota::new(1);
        assert!(quota.take(TokenId(1), Role::Viewer, 1).is_some());
    }
}
