//! The pause after a save that was rejected, such as for a full quota or a directory over its limit.

use std::time::Duration;

const MIN_PAUSE: Duration = Duration::from_secs(2);

/// The longest pause with `sync`. Output that waits for the next attempt must not time out first.
const MAX_SYNC_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Keeps attempts that read many files in vain to about a tenth of the time.
pub(super) struct Retry {
    max_pause: Duration,
    /// How long the previous attempt took, or zero if it succeeded.
    previous: Duration,
}

impl Retry {
    pub(super) fn new(is_sync: bool) -> Self {
        Self {
            max_pause: if is_sync { MAX_SYNC_PAUSE } else { MAX_PAUSE },
            previous: Duration::ZERO,
        }
    }

    pub(super) fn reset(&mut self) {
        self.previous = Duration::ZERO;
    }

    /// Returns the pause after a rejected attempt that lasted `took`.
    pub(super) fn pause_after(&mut self, took: Duration) -> Duration {
        // One slow attempt may only have waited, for an election or a busy disk. Expensive ones are slow every time.
        let cost = std::mem::replace(&mut self.previous, took).min(took);
        (cost * 10).clamp(MIN_PAUSE, self.max_pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses<const N: usize>(retry: &mut Retry, attempts_ms: [u64; N]) -> [u64; N] {
        attempts_ms.map(|took| retry.pause_after(Duration::from_millis(took)).as_secs())
    }

    #[test]
    fn an_attempt_that_waited_for_an_election_does_not_delay_the_next() {
        assert_eq!(pauses(&mut Retry::new(false), [12_000, 50, 12_000, 50]), [2; 4]);
    }

    #[test]
    fn expensive_attempts_are_spaced_out_until_one_succeeds() {
        let mut retry = Retry::new(false);
        assert_eq!(pauses(&mut retry, [3000, 3000, 9000, 9000]), [2, 30, 30, 60]);
        retry.reset();
        assert_eq!(pauses(&mut retry, [9000]), [2]);
        assert_eq!(pauses(&mut Retry::new(true), [9000, 9000]), [2, 5]);
    }
}
