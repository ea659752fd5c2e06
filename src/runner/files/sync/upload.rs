//! Slows a large upload down to the speed of the saves.
//!
//! Any response may reveal a file that is being uploaded, so it waits for all of that file that has been written so far. A caller can
//! send data far faster than it is saved, which would hold everyone else's responses for as long as the whole file takes.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Barrier;

/// The input between two saves is at least this much. Each save reads the whole file, so the steps grow with it.
const MIN_STEP_BYTES: u64 = 4 << 20;
const STEP_DIVISOR: u64 = 8;

/// The input of a connection since its last output.
#[derive(Default)]
pub(super) struct Upload {
    bytes: u64,
    /// The value of `bytes` at the last pause.
    paused_at: u64,
    pause: Option<BoxFuture<'static, ()>>,
}

impl Upload {
    /// Ready when the process may get more input.
    pub(super) fn poll_ready(&mut self, barrier: &Arc<Barrier>, context: &mut Context<'_>) -> Poll<()> {
        if self.bytes - self.paused_at >= MIN_STEP_BYTES.max(self.paused_at / STEP_DIVISOR) {
            self.paused_at = self.bytes;
            if !barrier.is_saved() && !barrier.is_failing() {
                self.pause = Some(Box::pin(barrier.clone().catch_up(Instant::now())));
            }
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        Poll::Ready(())
    }

    pub(super) fn record_input(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    /// Output has waited for its own save. A pause continues, because only it can wake the writer.
    pub(super) fn record_output(&mut self) {
        self.bytes = 0;
        self.paused_at = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::task::noop_waker_ref;
    use tokio::{sync::watch, time::advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_upload_pauses_for_a_few_saves_and_forces_none() {
        let barrier = Barrier::new(watch::Sender::default());
        let mut context = Context::from_waker(noop_waker_ref());
        let mut upload = Upload::default();
        let mut pauses = Vec::new();
        for mib in 0..10_240 {
            if upload.poll_ready(&barrier, &mut context).is_pending() {
                assert!(!barrier.is_awaited());
                pauses.push(mib);
                advance(Duration::from_millis(1)).await;
                assert!(barrier.begin_pass().must_catch_up);
                assert!(upload.poll_ready(&barrier, &mut context).is_ready());
            }
            upload.record_input(1 << 20);
        }
        assert_eq!(pauses[..3], [4, 8, 12]);
        assert!(pauses.len() < 64, "{pauses:?}");
    }
}
