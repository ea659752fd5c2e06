//! Stops a process. The signal waits until it has finished its messages and calls, for as long as the managers allow.

use std::{pin::pin, time::Duration};

use futures::FutureExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    activity::{ActivityMeter, submit},
    health::seconds,
    lifecycle::{AgentNotices, Lifecycle, ProcessEnd},
    local_api::CheckpointReason,
    placement::{Actor, TargetState},
};
use crate::{
    backoff::Backoff,
    blocking,
    model::{AgentSpec, AgentState, CallResponse, RunnerCall},
    process::{shim::control::Request, shim_link::ShimExit},
    streams::proxy::Endpoint,
};

/// The time between two requests for the drain time. The longest one is also the delay of a pause during a drain.
const POLL: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// The time limit for one such request.
const REQUEST: Duration = Duration::from_secs(3);

/// The drain time until a manager has responded.
const UNCONFIRMED: Duration = Duration::from_secs(10);

impl Lifecycle<'_> {
    /// Drains the process, and stops it. `asked` is the time of the last request for a checkpoint.
    pub(super) async fn retire(
        &mut self,
        spec: &AgentSpec,
        (cues, endpoint): (&AgentNotices, &Endpoint),
        mut asked: Instant,
        mut fenced: impl Future<Output = ()> + Unpin,
    ) -> ProcessEnd {
        let (actor, every) = (self.actor, spec.checkpoint.unwrap_or_default().every_seconds);
        endpoint.draining.cancel();
        let mut drained = pin!(actor.drain(endpoint, spec, self.stop_policy().grace));
        let exited = loop {
            tokio::select! {
                biased;
                () = &mut fenced => return self.end_fenced().await,
                () = actor.context.hurry.cancelled() => break None,
                () = &mut drained => break None,
                status = self.process.wait() => break Some(self.ended(status.ok()).await),
                () = sleep_until(asked + seconds(every)), if self.setup.record.epoch != 0 && every > 0 => {
                    asked = Instant::now();
                    self.request_checkpoint(cues, spec);
                }
            }
        };
        endpoint.stopping.cancel();
        cues.wanted.send_replace(Some(CheckpointReason::Last));
        let end = match exited {
            None => self.stop("stopping as requested", fenced).await,
            exited => exited,
        };
        match end {
            Some(end @ ProcessEnd::Itself { code, .. }) if !spec.restarts_after(code == 0) => end,
            Some(end @ ProcessEnd::Unknown(_)) => end,
            _ => ProcessEnd::Ordered,
        }
    }

    /// The stop signal, the grace, SIGKILL. An exclusive agent's grace ends with its lease.
    ///
    /// Returns how the main process ended, if it had already exited by itself or may have completed its work.
    pub(super) async fn stop(&mut self, why: &str, fenced: impl Future<Output = ()>) -> Option<ProcessEnd> {
        self.report(AgentState::Stopping, why.into());
        let policy = self.stop_policy();
        let requested = self.process.request(Request::Stop(policy));
        // The request fails if the shim is from an older release, or has just exited.
        let needs_signal = !requested && self.recorded_exit().await.is_none();
        if needs_signal {
            self.process.signal(policy.signal);
        }
        let succeeded = tokio::select! {
            status = self.process.wait() => Some(status.is_ok_and(|status| status.success())),
            () = sleep(policy.grace) => None,
            () = fenced => None,
            () = self.actor.context.hurry.cancelled() => None,
        };
        if succeeded.is_none() {
            let _ = self.process.kill().await;
        }
        match self.recorded_exit().await {
            // After a plain signal the status may be the program's answer to it.
            Some(ShimExit::Status(_)) if !needs_signal => Some(self.ended(None).await),
            _ if succeeded == Some(true) => self.actor.after_clean_stop(),
            _ => None,
        }
    }

    async fn recorded_exit(&self) -> Option<ShimExit> {
        let home = self.actor.context.facilities.dirs.home(self.actor.id);
        blocking(move || ShimExit::read(&home)).await
    }
}

impl Actor {
    /// Refuses new calls, and waits until the process has no work or its drain time is over.
    async fn drain(&self, endpoint: &Endpoint, spec: &AgentSpec, grace: Duration) {
        // Calls get the grace in every stop, even without a manager.
        let within_grace = async {
            if spec.sleeps() || spec.takes_gateway_calls() || endpoint.has_links() {
                endpoint.drain(grace, &self.context.exiting).await;
            }
        };
        let mut orders = self.orders.clone();
        let within_drain_time = async {
            tokio::select! {
                biased;
                // The placement is gone, or the runner is exiting.
                () = orders.wait_for(|order| order.want != TargetState::Stop).map(drop) => {}
                () = self.wait_for_work(&endpoint.activity) => {}
            }
        };
        tokio::join!(within_grace, within_drain_time);
    }

    async fn wait_for_work(&self, activity: &ActivityMeter) {
        let (uplink, began, mut poll) = (&self.context.facilities.uplink, Instant::now(), POLL);
        let (mut limit, mut has_messages) = (UNCONFIRMED, activity.is_receiver());
        let goes_on = |has_messages, limit| (has_messages || activity.has_calls()) && began.elapsed() < limit;
        activity.refuse_calls();
        while uplink.has_had_session() && goes_on(has_messages, limit) {
            let response = timeout(REQUEST, submit(uplink, &RunnerCall::Drain(self.id))).await;
            if let Ok(Some(CallResponse::Drain {
                seconds,
                holds_messages,
            })) = response
            {
                (limit, has_messages) = (Duration::from_secs(seconds), holds_messages);
            }
            if goes_on(has_messages, limit) {
                sleep(poll.next_max_delay()).await;
            }
        }
        tracing::debug!(replica = %self.replica, took = ?began.elapsed(), has_messages, has_calls = activity.has_calls(), "the drain has ended");
    }
}
