//! Limits how often saves pause a program.

use std::time::{Duration, Instant};

/// Pauses take 2 % of the time. Unused time carries over for this long, so that one slow pause delays no save.
const FACTOR: u32 = 50;
const CREDIT: Duration = Duration::from_secs(5);

/// The longest wait for the next pause. After a very long one, the program runs for at least this many times as long.
const MAX_WAIT: Duration = Duration::from_secs(5);
const MIN_FACTOR: u32 = 4;

/// The status mentions pauses once there have been this many, until there has been none for this long.
const REPORTED_COUNT: u32 = 3;
const REPORTED_FOR: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Pauses {
    /// The time by which the pauses so far are within their share.
    paid: Option<Instant>,
    last: Option<Instant>,
    count: u32,
}

impl Pauses {
    pub(super) fn allow(&self, now: Instant) -> bool {
        self.paid.is_none_or(|paid| paid <= now + CREDIT)
    }

    /// Records a pause that no output was waiting for.
    pub(super) fn charge(&mut self, began: Instant, ended: Instant) {
        let length = ended - began;
        let due = self.paid.map_or(began, |paid| paid.max(began)) + length * FACTOR;
        self.paid = Some(due.min(ended + CREDIT + MAX_WAIT.max(length * MIN_FACTOR)));
    }

    pub(super) fn count(&mut self) {
        (self.last, self.count) = (Some(Instant::now()), self.count.saturating_add(1));
    }

    /// The clause for the replica's reason. Linux does not restart some calls after a stop; see signal(7).
    pub(super) fn note(&self) -> Option<String> {
        let is_recent = self.last.is_some_and(|last| last.elapsed() < REPORTED_FOR);
        (is_recent && self.count >= REPORTED_COUNT).then(|| {
            "saves briefly pause its processes, which can interrupt a waiting call with EINTR".into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_pause_delays_the_next_one_by_seconds() {
        let (began, second) = (Instant::now(), Duration::from_secs(1));
        let mut pauses = Pauses::default();
        pauses.charge(began, began + second);
        assert!(!pauses.allow(began + 5 * second) && pauses.allow(began + 6 * second));
    }
}
