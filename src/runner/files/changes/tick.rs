//! Orders the change times of files against a moment.

use std::time::{Duration, Instant, SystemTime};

use nix::time::ClockId;

/// A moment on the [coarse clock](https://docs.kernel.org/filesystems/multigrain-ts.html) from which Linux takes the times of local
/// files. No later write gets an earlier time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tick {
    coarse: Duration,
    real: SystemTime,
    pub at: Instant,
}

impl Tick {
    pub(crate) fn now() -> Self {
        Self {
            coarse: ClockId::CLOCK_REALTIME_COARSE
                .now()
                .map_or(Duration::ZERO, Into::into),
            real: SystemTime::now(),
            at: Instant::now(),
        }
    }

    /// Whether a file with this change time was last written before the tick.
    pub(crate) fn follows(&self, changed: Duration) -> bool {
        // The file system may store whole seconds.
        let rounding = if changed.subsec_nanos() == 0 { 2 } else { 0 };
        changed.saturating_add(Duration::from_secs(rounding)) < self.coarse && !self.was_clock_set_back()
    }

    fn was_clock_set_back(&self) -> bool {
        // The real interval encloses the monotonic one, and only a step makes the two clocks disagree.
        let monotonic = self.at.elapsed();
        !self.real.elapsed().is_ok_and(|real| real >= monotonic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_time_is_trusted_after_the_clock_was_set_back() {
        let mut tick = Tick::now();
        let earlier = Duration::new(1, 1);
        assert!(tick.follows(earlier) && !tick.follows(tick.coarse));
        tick.real += Duration::from_secs(3600);
        assert!(!tick.follows(earlier));
    }
}
