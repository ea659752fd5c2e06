//! Tells an HTTP connection to close: after the requests under way, or at once.
//!
//! A connection is polled at every step of every request. A signal costs it only a look at one byte then.
//! Timers and cancellations are awaited elsewhere, and wake the connection.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Waker},
};

/// How a connection closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseMode {
    /// After the requests under way; no other one is taken.
    Finish,
    /// At once.
    Cut,
}

const NONE: u8 = 0;
const FINISH: u8 = 1;
const CUT: u8 = 2;

/// The latest signal to one connection.
#[derive(Debug, Default)]
pub struct CloseSignal {
    mode: AtomicU8,
    /// The connection's task; stays when it is woken, as it registers only once.
    waker: Mutex<Option<Waker>>,
}

impl CloseSignal {
    /// Sends a signal. `Cut` is the last one.
    pub fn send(&self, mode: CloseMode) {
        let mode = match mode {
            CloseMode::Finish => FINISH,
            CloseMode::Cut => CUT,
        };
        self.mode.fetch_max(mode, Ordering::Release);
        let waker = self.waker.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(waker) = waker.as_ref() {
            waker.wake_by_ref();
        }
    }
}

/// The connection's end: hears each order once.
#[derive(Debug, Default)]
pub struct Receiver {
    waker: Option<Waker>,
    received: u8,
}

impl Receiver {
    /// A new order, if there is one; otherwise the task is woken when there is.
    pub fn receive(&mut self, signal: &CloseSignal, context: &Context<'_>) -> Option<CloseMode> {
        if self
            .waker
            .as_ref()
            .is_none_or(|waker| !waker.will_wake(context.waker()))
        {
            // Before the look: an order that comes in between wakes this task again.
            let waker = context.waker();
            *signal.waker.lock().unwrap_or_else(PoisonError::into_inner) = Some(waker.clone());
            self.waker = Some(waker.clone());
        }
        let mode = signal.mode.load(Ordering::Acquire);
        if mode == self.received {
            return None;
        }
        self.received = mode;
        match mode {
            NONE => None,
            FINISH => Some(CloseMode::Finish),
            _ => Some(CloseMode::Cut),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, sync::Arc, task::Poll};

    use super::*;

    #[tokio::test]
    async fn each_order_is_heard_once_and_wakes() {
        let signal = Arc::new(CloseSignal::default());
        let (mut receiver, theirs) = (Receiver::default(), Arc::clone(&signal));
        let waiting = tokio::spawn(async move {
            let mut received = Vec::new();
            poll_fn(|context| {
                received.extend(receiver.receive(&theirs, context));
                if received.last() == Some(&CloseMode::Cut) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
            received
        });
        for mode in [
            CloseMode::Finish,
            CloseMode::Finish,
            CloseMode::Cut,
            CloseMode::Finish,
        ] {
            signal.send(mode);
            tokio::task::yield_now().await;
        }
        assert_eq!(waiting.await.unwrap(), [CloseMode::Finish, CloseMode::Cut]);
    }
}
