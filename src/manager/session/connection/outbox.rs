//! What a session's runner says, on its way into the log: the latest of it, one proposal at a time, and again until
//! one is answered.
//!
//! To propose the same twice is safe: apply takes it as what is observed, not as an event.

use std::{future::pending, time::Duration};

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};

use crate::{
    backoff::Backoff,
    command::{Rejection, Reply},
    consensus::ProposeError,
};

/// Pauses after proposals that were not answered.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// What came of a proposal.
pub(in crate::session) type Answer = Result<Reply, ProposeError>;

/// What waits to be proposed.
pub(in crate::session) trait Waiting: Default {
    /// What one proposal carries.
    type Batch;

    /// The least time from one proposal to the next.
    const APART: Duration;

    /// Takes out what the next proposal carries; `None` when nothing waits.
    fn take(&mut self) -> Option<Self::Batch>;

    /// Takes back what was not confirmed, but for what something newer has come of meanwhile.
    fn put_back(&mut self, batch: Self::Batch);
}

/// Carries what waits into the log.
pub(in crate::session) struct Outbox<W: Waiting> {
    pub waiting: W,
    under_way: Option<(W::Batch, BoxFuture<'static, Answer>)>,
    not_before: Option<Instant>,
    backoff: Backoff,
}

impl<W: Waiting> Default for Outbox<W> {
    fn default() -> Self {
        Self::new(W::default())
    }
}

impl<W: Waiting> Outbox<W> {
    pub fn new(waiting: W) -> Self {
        Self {
            waiting,
            under_way: None,
            not_before: None,
            backoff: PAUSES,
        }
    }

    /// Proposes what waits for as long as it is taken, and ends with a rejection. `propose` gives `None` for what the
    /// log knows already. The future may be dropped at any point; the next call goes on from there.
    pub async fn run(
        &mut self,
        propose: impl Fn(&W::Batch) -> Option<BoxFuture<'static, Answer>>,
    ) -> Rejection {
        loop {
            let Some((_, answer)) = &mut self.under_way else {
                if let Some(at) = self.not_before.filter(|at| *at > Instant::now()) {
                    sleep_until(at).await;
                }
                let Some(batch) = self.waiting.take() else {
                    return pending().await;
                };
                if let Some(answer) = propose(&batch) {
                    self.not_before = Some(Instant::now() + W::APART);
                    self.under_way = Some((batch, answer));
                }
                continue;
            };
            let answer = answer.await;
            let sent = self.under_way.take();
            match answer {
                Ok(reply) => {
                    self.backoff.reset();
                    if let Err(rejection) = reply.result {
                        return rejection;
                    }
                }
                Err(error) => {
                    let pause = self.backoff.pause();
                    tracing::debug!(%error, ?pause, "a runner's update was not confirmed; proposing it again");
                    self.not_before = self.not_before.max(Some(Instant::now() + pause));
                    if let Some((batch, _)) = sent {
                        self.waiting.put_back(batch);
                    }
                }
            }
        }
    }

    /// Cancels the wait for the current proposal, and queues its content again. The proposal may still take effect.
    pub fn recall(&mut self) {
        if let Some((batch, _)) = self.under_way.take() {
            self.waiting.put_back(batch);
        }
    }

    /// Answers what is under way, in the log's place.
    #[cfg(test)]
    pub fn answer(&mut self, answer: Answer) {
        self.under_way.as_mut().unwrap().1 = Box::pin(async { answer });
    }
}
