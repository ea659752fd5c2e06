//! What a manager says of itself when somebody wants to know how it is. It is only shown: nothing is decided by it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::status::HEALTHY;
use crate::{handle::Consensus, storage::pressure::Level};

/// How this manager is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vitals {
    /// Whether it knows a leader, or did a moment ago. An election leaves everybody without one for a moment.
    pub led: bool,
    /// The disk of its log, once it is known.
    pub disk: Option<Level>,
    /// What it has left of the disk or the memory, where that is too little to take more.
    pub short: Option<String>,
}

/// What the tasks behind the handle have noted for it.
#[derive(Debug, Default)]
pub(crate) struct Noted(Mutex<Notes>);

#[derive(Debug, Default)]
struct Notes {
    led_at: Option<Instant>,
    disk: Option<Level>,
    short: Option<String>,
}

impl Noted {
    /// A leader is known now.
    pub fn led(&self) {
        self.lock().led_at = Some(Instant::now());
    }

    /// The last look at what is left.
    pub fn room(&self, disk: Option<Level>, short: Option<&str>) {
        let mut notes = self.lock();
        (notes.disk, notes.short) = (disk, short.map(str::to_owned));
    }

    fn lock(&self) -> MutexGuard<'_, Notes> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Consensus {
    /// How this manager is.
    pub fn vitals(&self) -> Vitals {
        let leader = self.leader();
        let notes = self.shared.noted.lock();
        Vitals {
            led: leader.is_some() || notes.led_at.is_some_and(|at| at.elapsed() < HEALTHY),
            disk: notes.disk,
            short: notes.short.clone(),
        }
    }
}
