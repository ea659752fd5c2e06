//! Estimates the time of a cut by the managers' clock, which spares a round trip for each small save.

use std::time::{Duration, Instant};

use crate::model::Timestamp;

/// The two clocks drift apart by a few milliseconds at most in this time.
const VALID_FOR: Duration = Duration::from_secs(60);

/// A recent cut, and the time that a manager gave its save. That time is not too late, so neither is an estimate. The exception
/// is a save after a manager's clock was ahead, and the manager's own check then limits the error to the call's time in transit.
#[derive(Default)]
pub(super) struct ManagerClock(Option<(Instant, Timestamp)>);

impl ManagerClock {
    pub(super) fn estimate(&self, taken: Instant) -> Option<Timestamp> {
        let (earlier, at) = self.0?;
        let elapsed = taken.checked_duration_since(earlier)?;
        (elapsed < VALID_FOR).then(|| at.after(elapsed))
    }

    /// Records the time of a save. One that merely repeats the estimate says nothing new, and must not extend its life.
    pub(super) fn record(&mut self, taken: Instant, at: Timestamp) {
        if self.estimate(taken) != Some(at) {
            self.0 = Some((taken, at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_expires_although_saves_keep_repeating_it() {
        let began = Instant::now();
        let mut clock = ManagerClock::default();
        assert_eq!(clock.estimate(began), None);
        clock.record(began, Timestamp(1_000));
        let later = began + VALID_FOR / 2;
        assert_eq!(clock.estimate(later), Some(Timestamp(31_000)));
        clock.record(later, Timestamp(31_000));
        assert_eq!(clock.estimate(began + VALID_FOR), None);
    }
}
