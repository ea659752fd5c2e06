//! Log lines about strangers: one an address and minute, so that nobody fills the log from outside.

use std::{
    collections::HashSet,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

const EACH: Duration = Duration::from_secs(60);

/// Addresses that have a line in a minute, at most.
const ADDRESSES: usize = 64;

/// What was said at one port.
#[derive(Debug, Default)]
pub struct Complaints(Mutex<Said>);

/// In one minute.
#[derive(Debug, Default)]
struct Said {
    since: Option<Instant>,
    about: HashSet<IpAddr>,
    left_out: u64,
}

impl Complaints {
    /// Whether a line about this address is due. If it is not, the next summary counts it.
    pub fn due(&self, address: IpAddr) -> bool {
        self.due_at(address, Instant::now())
    }

    fn due_at(&self, address: IpAddr, now: Instant) -> bool {
        let left_out = self.ended_at(now);
        summarize(left_out);
        self.with(|said| {
            said.since.get_or_insert(now);
            let due = said.about.len() < ADDRESSES && said.about.insert(address);
            said.left_out += u64::from(!due);
            due
        })
    }

    /// Says how many lines were left out, once a minute and for ever.
    pub async fn sum_up(&self) {
        loop {
            tokio::time::sleep(EACH).await;
            summarize(self.ended_at(Instant::now()));
        }
    }

    /// How many lines were left out in the last minute, if it is over.
    fn ended_at(&self, now: Instant) -> u64 {
        self.with(|said| {
            let over = |since| now.saturating_duration_since(since) >= EACH;
            if said.since.is_some_and(over) {
                std::mem::take(said).left_out
            } else {
                0
            }
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut Said) -> T) -> T {
        // Nothing panics while it is held.
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn summarize(left_out: u64) {
    if left_out > 0 {
        tracing::warn!(
            left_out,
            "more unauthenticated connections failed within a minute than were logged"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn an_address_is_complained_about_once_a_minute_and_the_rest_is_counted() {
        let complaints = Complaints::default();
        let (one, two) = (
            IpAddr::from(Ipv4Addr::LOCALHOST),
            IpAddr::from(Ipv4Addr::BROADCAST),
        );
        let start = Instant::now();
        assert!(complaints.due_at(one, start));
        assert!(!complaints.due_at(one, start + EACH / 2));
        assert!(complaints.due_at(two, start + EACH / 2));
        assert_eq!(complaints.ended_at(start + EACH / 2), 0);
        assert_eq!(complaints.ended_at(start + EACH), 1);
        assert!(complaints.due_at(one, start + EACH));
    }

    #[test]
    fn many_addresses_take_bounded_memory_and_few_lines() {
        let complaints = Complaints::default();
        let start = Instant::now();
        let due = |n: &u32| complaints.due_at(Ipv4Addr::from(*n).into(), start);
        assert_eq!((0..10_000).filter(due).count(), ADDRESSES);
        assert_eq!(complaints.with(|said| said.about.len()), ADDRESSES);
        assert!(complaints.due_at(Ipv4Addr::BROADCAST.into(), start + EACH));
    }
}
