//! Polls a connection again in place when it is woken during its own poll.
//!
//! Tokio treats such a wake-up as a yield: it queues the task and unparks another worker thread, which may steal it. A
//! connection with inline streams would cause that twice for a single request. `FuturesUnordered` wakes its task after it has
//! polled all its futures, and h2 wakes the connection when a stream queues a response.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// A connection that is still being woken after this many polls yields, so that it cannot starve other tasks.
const MAX_POLLS: usize = 3;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// Records a wake-up during a poll, and forwards any other to the task.
#[derive(Default)]
struct WakeFilter {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for WakeFilter {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

/// The waker of one connection.
pub(super) struct Repoll {
    filter: Arc<WakeFilter>,
    waker: Waker,
}

impl Default for Repoll {
    fn default() -> Self {
        let filter = Arc::<WakeFilter>::default();
        let waker = Waker::from(Arc::clone(&filter));
        Self { filter, waker }
    }
}

impl Repoll {
    /// Calls `step` until it is ready or was not woken during the call, at most [`MAX_POLLS`] times.
    pub fn poll<T>(
        &self,
        context: &Context<'_>,
        mut step: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.filter.task.register(context.waker());
        for _ in 0..MAX_POLLS {
            self.filter.state.swap(POLLING, Ordering::AcqRel);
            let result = step(&mut Context::from_waker(&self.waker));
            // No wake-up is lost: one before this swap is seen here, and one after it reaches the task.
            let was_woken = self.filter.state.swap(IDLE, Ordering::AcqRel) & WOKEN != 0;
            if result.is_ready() || !was_woken {
                return result;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicU8);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_task_is_woken_only_between_polls_or_at_the_limit() {
        let (repoll, count) = (Repoll::default(), Arc::<WakeCount>::default());
        let task = Waker::from(Arc::clone(&count));
        let take_wakes = || count.0.swap(0, Ordering::Relaxed);
        for (self_wakes, expected) in [(0, (1, 0)), (1, (2, 0)), (100, (MAX_POLLS, 1))] {
            let mut wakers = Vec::<Waker>::new();
            let result = repoll.poll(&Context::from_waker(&task), |context| {
                if wakers.len() < self_wakes {
                    context.waker().wake_by_ref();
                }
                wakers.push(context.waker().clone());
                Poll::<()>::Pending
            });
            assert!(result.is_pending());
            assert_eq!((wakers.len(), take_wakes()), expected);
            wakers[0].wake_by_ref();
            assert_eq!(take_wakes(), 1);
        }
    }

    #[test]
    fn a_finished_connection_is_not_polled_again() {
        let mut polls = 0;
        let result = Repoll::default().poll(&Context::from_waker(Waker::noop()), |context| {
            context.waker().wake_by_ref();
            polls += 1;
            Poll::Ready(polls)
        });
        assert_eq!(result, Poll::Ready(1));
    }
}
