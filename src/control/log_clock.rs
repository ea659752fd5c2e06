//! What log time an entry would have that was proposed now.

use tokio::time::Instant;

use crate::{model::Timestamp, state::State};

/// Log time stands still between entries, and the wall clock may be far behind it: the monotonic one carries it on.
#[derive(Debug)]
pub(super) struct LogClock {
    reached: Timestamp,
    seen: Instant,
}

impl LogClock {
    pub(super) fn new() -> Self {
        Self {
            reached: Timestamp::default(),
            seen: Instant::now(),
        }
    }

    /// Where the wall clock is ahead this is too late, and apply finds nothing due yet.
    pub(super) fn now(&mut self, state: &State, wall: Timestamp) -> Timestamp {
        if state.now() != self.reached || planted!(StepsWaitForWallClock) {
            (self.reached, self.seen) = (state.now(), Instant::now());
        }
        self.reached.after(self.seen.elapsed()).max(wall)
    }
}
