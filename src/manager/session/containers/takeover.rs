//! Handles a second runner process that claims a container with an open session.
//!
//! After the new process connects, the manager sends an echo request to the current runner. A reply means that two runners
//! share one key, which is recorded in the Raft log. Without a reply, normal failure detection applies, and the new process
//! takes over once the old one is fenced.

use std::time::Duration;

use crate::{model::PendingIncarnation, session::connection::outbox::Waiting};

/// Checks whether the current runner is alive when another runner process claims its container.
#[derive(Debug, Default)]
pub(in crate::session) struct TakeoverCheck {
    /// The boot id of the other process, and the number of the echo request that was sent because of it.
    asked: Option<(u64, u64)>,
    /// The boot id of the other process, once the current runner has replied to that echo request.
    answered: Option<u64>,
}

impl TakeoverCheck {
    /// Whether the runner has to be asked because of this start.
    pub(in crate::session) fn is_news(&self, rival: &PendingIncarnation) -> bool {
        self.asked.is_none_or(|(boot, _)| boot != rival.boot)
    }

    /// The runner is asked by this echo.
    pub(in crate::session) fn ask(&mut self, rival: &PendingIncarnation, echo: u64) {
        self.asked = Some((rival.boot, echo));
    }

    /// An echo came back.
    pub(in crate::session) fn back(&mut self, echo: u64) {
        if let Some((rival, _)) = self.asked.filter(|(_, asked)| *asked == echo) {
            self.answered = Some(rival);
        }
    }
}

impl Waiting for TakeoverCheck {
    type Batch = u64;

    const APART: Duration = Duration::ZERO;

    fn take(&mut self) -> Option<u64> {
        self.answered.take()
    }

    fn put_back(&mut self, rival: u64) {
        self.answered.get_or_insert(rival);
    }
}
