//! Another start that wants the place of a session's runner.
//!
//! That one is asked whether it lives: by an echo that is sent after the other start has come. If it answers, its key
//! exists twice, and the log is told so. If it does not, it is found silent like any other runner, and followed once
//! it is proven unable to act.

use std::time::Duration;

use crate::{model::PendingIncarnation, session::connection::outbox::Waiting};

/// What is asked on behalf of another start.
#[derive(Debug, Default)]
pub(in crate::session) struct TakeoverCheck {
    /// The other start, and the number of the echo that will answer.
    asked: Option<(u64, u64)>,
    /// The start that the runner has answered to.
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
