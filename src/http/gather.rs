//! Answers that are ready together leave an HTTP/2 connection in one write.
//!
//! Requests end in batches: one round of consensus answers many of them. Each request is a task, and wakes its connection when it
//! ends. Tokio runs the task that was woken last before all others, so the connection would write each answer by itself, with a
//! system call and a packet for each. So it first goes to the end of the queue, behind the requests that are ready.
//!
//! It waits for no time and for no request that is not ready.

use std::task::{Context, Poll};

use super::activity::Activity;

/// Lets the requests of one connection run before it.
#[derive(Debug, Default)]
pub(super) struct Gather {
    has_yielded: bool,
}

impl Gather {
    /// Ready when it is the connection's turn. That is at least every second time, and always while no request is under way.
    pub fn poll_turn(&mut self, activity: &Activity, context: &Context<'_>) -> Poll<()> {
        self.has_yielded = !self.has_yielded && activity.is_answering();
        if self.has_yielded {
            // A task that wakes itself is queued last.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}
