//! Holds back the replica states and the program output of a deployment, which matter only if it fails or stalls.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    time::Duration,
};

use tokio::time::Instant;

/// A deployment has stalled if no further replica has become ready for this long.
const STALL: Duration = Duration::from_secs(15);

/// The most lines that are held. Older ones are dropped.
const MAX_HELD: usize = 1_000;

/// Lines for standard error that are printed only once they are revealed.
pub(super) struct Details {
    /// It is `None` once the lines are revealed.
    held: RefCell<Option<VecDeque<String>>>,
    /// The highest number of ready replicas so far, and when it was reached.
    progress: Cell<(usize, Instant)>,
}

impl Details {
    pub fn new(verbose: bool) -> Self {
        Self {
            held: RefCell::new((!verbose).then(VecDeque::new)),
            progress: Cell::new((0, Instant::now())),
        }
    }

    /// Prints or holds a line, which must already be escaped.
    pub fn add(&self, line: String) {
        match &mut *self.held.borrow_mut() {
            None => eprintln!("{line}"),
            Some(held) => {
                if held.len() == MAX_HELD {
                    held.pop_front();
                }
                held.push_back(line);
            }
        }
    }

    /// Prints the held lines. Later lines are printed at once.
    pub fn reveal(&self) {
        for line in self.held.take().into_iter().flatten() {
            eprintln!("{line}");
        }
    }

    /// Records the number of ready replicas, and reveals the lines if the deployment has stalled.
    pub fn record_progress(&self, ready: usize, now: Instant) {
        let (most, since) = self.progress.get();
        if ready > most {
            self.progress.set((ready, now));
        } else if now.duration_since(since) >= STALL {
            self.reveal();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_rollout_stays_quiet_until_it_stalls() {
        let (details, began) = (Details::new(false), Instant::now());
        for (seconds, ready, is_held) in [
            (10, 0, true),
            (14, 1, true),
            (28, 1, true),
            (40, 2, true),
            (50, 1, true),
            (55, 2, false),
        ] {
            details.record_progress(ready, began + Duration::from_secs(seconds));
            assert_eq!(details.held.borrow().is_some(), is_held, "after {seconds} s");
        }
    }
}
