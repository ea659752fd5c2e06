//! Measures the activity of a process, and reports it if its agent may sleep.
//!
//! All messages, calls and busy notices of a process pass through its runner. Small changes are not reported, because each
//! change is a log entry.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::placement::DesiredPlacement;
use crate::{
    files::remote::transfer::hear,
    model::{CallResponse, PlacementId, ProcessActivity, RunnerCall},
    streams::uplink::Uplink,
};

/// The time between two measurements.
const PERIOD: Duration = Duration::from_millis(500);

/// The number of measurements over which the peak of calls is taken.
const SAMPLES: usize = 10;

/// An unchanged report is repeated this often, because the cluster may have been restored from a backup.
const REPEAT: Duration = Duration::from_secs(60);

/// The time limit for one report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
struct Counts {
    /// The calls in flight to the process, and their peak since the last measurement.
    incoming: u32,
    peak: u32,
    /// Its own calls in flight, to the hub or to other agents.
    outgoing: u32,
    last_active: Instant,
    busy_until: Instant,
    /// Whether it is being stopped, and takes no new calls.
    draining: bool,
    /// Whether it has ever asked for messages.
    receives: bool,
}

/// The activity of one process. Clones share it.
#[derive(Clone)]
pub(crate) struct ActivityMeter(watch::Sender<Counts>);

/// A call in flight, until it is dropped.
pub(crate) struct InFlight(ActivityMeter, fn(&mut Counts) -> &mut u32);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.record(|counts| *self.1(counts) -= 1);
    }
}

impl ActivityMeter {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self(watch::Sender::new(Counts {
            incoming: 0,
            peak: 0,
            outgoing: 0,
            last_active: now,
            busy_until: now,
            draining: false,
            receives: false,
        }))
    }

    fn record(&self, change: impl FnOnce(&mut Counts)) {
        self.0.send_modify(|counts| {
            change(counts);
            counts.peak = counts.peak.max(counts.incoming);
            counts.last_active = Instant::now();
        });
    }

    fn begin(&self, counter: fn(&mut Counts) -> &mut u32) -> InFlight {
        self.record(|counts| *counter(counts) += 1);
        InFlight(self.clone(), counter)
    }

    /// Records that the process has received or settled messages.
    pub(crate) fn touch(&self) {
        self.record(|_| {});
    }

    /// Records that the process has asked for messages. Waiting for them is no activity.
    pub(crate) fn note_receiver(&self) {
        self.0.send_if_modified(|counts| {
            counts.receives = true;
            false
        });
    }

    pub(super) fn is_receiver(&self) -> bool {
        self.0.borrow().receives
    }

    pub(super) fn has_calls(&self) -> bool {
        self.0.borrow().incoming > 0
    }

    /// Records a busy notice.
    pub(crate) fn busy_until(&self, until: Instant) {
        self.record(|counts| counts.busy_until = until);
    }

    /// Counts a call to the process. Returns `None` if it is draining, unless the call `is_finishing` earlier work.
    pub(crate) fn incoming(&self, is_finishing: bool) -> Option<InFlight> {
        let call = self.begin(|counts| &mut counts.incoming);
        let is_draining = self.0.borrow().draining;
        (!is_draining || is_finishing).then_some(call)
    }

    /// Counts a call by the process.
    pub(crate) fn outgoing(&self) -> InFlight {
        self.begin(|counts| &mut counts.outgoing)
    }

    pub(super) fn refuse_calls(&self) {
        self.record(|counts| counts.draining = true);
    }

    /// Refuses new calls, and waits for those in flight.
    pub(crate) async fn drain(&self) {
        self.refuse_calls();
        // This meter is the sender, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(|counts| counts.incoming == 0).await;
    }

    /// Returns the activity since the last measurement.
    fn measure(&self, idle_time: Duration) -> ProcessActivity {
        let (now, mut activity) = (Instant::now(), ProcessActivity::default());
        self.0.send_if_modified(|counts| {
            let is_quiet = now >= counts.last_active.max(counts.busy_until) + idle_time;
            activity = ProcessActivity {
                calls: std::mem::replace(&mut counts.peak, counts.incoming),
                busy: now < counts.busy_until,
                idle: is_quiet && counts.incoming + counts.outgoing == 0,
            };
            false
        });
        activity
    }

    /// Reports the activity until it is dropped, or the placement is removed. A process whose state directory cannot be saved
    /// counts as busy, because sleep would lose its files.
    pub(super) async fn report(
        self,
        uplink: &Uplink,
        placement: PlacementId,
        mut orders: watch::Receiver<DesiredPlacement>,
        unsaved: watch::Receiver<Option<String>>,
    ) {
        let (mut peaks, mut reported) = (VecDeque::from([0; SAMPLES]), None);
        let mut reported_at = Instant::now();
        loop {
            let order = orders.wait_for(|order| order.spec.sleeps()).await;
            let Ok(spec) = order.map(|order| Arc::clone(&order.spec)) else {
                return;
            };
            if reported.is_some_and(|reported: ProcessActivity| reported.idle) {
                // The managers may put an idle replica to sleep at any moment, so they hear of new activity at once.
                let _ = timeout(PERIOD, self.0.subscribe().changed()).await;
            } else {
                sleep(PERIOD).await;
            }
            let mut activity = self.measure(spec.idle_time());
            activity.busy |= unsaved.borrow().is_some();
            peaks.pop_front();
            peaks.push_back(activity.calls);
            let scales = spec.replicas > 1 && !activity.idle;
            activity.calls = peaks.iter().copied().max().filter(|_| scales).unwrap_or(0);
            if reported.is_none_or(|reported| differs(reported, activity)) || reported_at.elapsed() >= REPEAT
            {
                let call = RunnerCall::Activity { placement, activity };
                let answer = timeout(REPORT_TIMEOUT, submit(uplink, &call)).await;
                reported = (answer == Ok(Some(CallResponse::Recorded))).then_some(activity);
                reported_at = Instant::now();
            }
        }
    }
}

/// Whether a change is worth a report. A change of the calls by up to an eighth is not.
fn differs(old: ProcessActivity, new: ProcessActivity) -> bool {
    (old.busy, old.idle) != (new.busy, new.idle) || old.calls.abs_diff(new.calls) > old.calls / 8
}

pub(crate) async fn submit(uplink: &Uplink, call: &RunnerCall) -> Option<CallResponse> {
    let (mut stream, _place) = uplink.call(call).await.ok()?;
    hear(&mut stream).await.ok()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::time::advance;

    use super::*;

    const IDLE_TIME: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn idle_time_counts_from_the_end_of_the_last_activity() {
        let meter = ActivityMeter::new();
        let is_idle_after = async |seconds| {
            advance(Duration::from_secs(seconds)).await;
            meter.measure(IDLE_TIME).idle
        };
        for call in [meter.incoming(false).unwrap(), meter.outgoing()] {
            assert!(!is_idle_after(60).await);
            drop(call);
        }
        assert!(!is_idle_after(9).await && is_idle_after(1).await);
        meter.touch();
        assert!(!is_idle_after(9).await && is_idle_after(1).await);
        meter.busy_until(Instant::now() + Duration::from_secs(30));
        assert!(!is_idle_after(29).await && meter.measure(IDLE_TIME).busy);
        assert!(!is_idle_after(10).await && is_idle_after(1).await);
    }

    #[tokio::test]
    async fn a_drain_refuses_new_calls_and_waits_for_the_others() {
        let meter = ActivityMeter::new();
        let call = meter.incoming(false).unwrap();
        drop(meter.incoming(false));
        assert_eq!([0; 2].map(|_| meter.measure(IDLE_TIME).calls), [2, 1]);
        assert!(meter.drain().now_or_never().is_none() && meter.incoming(false).is_none());
        drop(call);
        assert!(meter.drain().now_or_never().is_some());
    }
}
