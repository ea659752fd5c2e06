//! Records this manager's activity. A request costs one or two relaxed atomic additions, and a task moves the counters into the
//! history at the end of each step.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{http::StatusCode, response::Response};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::history::{DurableTotals, History, STEP, Step, start_of, step_of};
use crate::{
    Deps,
    access::auth::clock,
    consensus::Consensus,
    http::Lasting,
    model::Timestamp,
    peers::{ConnectionKind, PeerRequest, QuestionId},
    state::State,
    task::spawn_boxed,
    telemetry::latency::LatencyRecorder,
};
use quorate_manager::hub::Hub;

/// The pause between attempts to catch up with the log after a start.
const RETRY: Duration = Duration::from_secs(1);

/// A response extension for requests that wait on purpose. Their duration is not recorded as latency.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LongPoll;

/// Requests a manager's history.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct HistoryRequest {
    /// The number of the first step to return.
    pub first: u64,
    /// The sender's clock.
    pub now: Timestamp,
}

impl PeerRequest for HistoryRequest {
    const ID: QuestionId = QuestionId(61);
    type Answer = History;
}

/// This manager's counters and history.
#[derive(Debug)]
pub(crate) struct ActivityRecorder {
    latencies: LatencyRecorder,
    untimed: AtomicU64,
    server_errors: AtomicU64,
    sampled: Mutex<Sampled>,
}

#[derive(Debug)]
struct Sampled {
    history: History,
    /// The cumulative counts at the start of the open step. `durable` is `None` until this manager has caught up with the log.
    transient: u64,
    durable: Option<DurableTotals>,
}

fn durable_totals(state: &State) -> DurableTotals {
    let counts = state.hub_totals().counts;
    DurableTotals {
        accepted: counts.accepted,
        acknowledged: counts.acknowledged,
        dead: counts.dead_lettered,
    }
}

impl ActivityRecorder {
    /// Records steps until `stopping`, and responds to the requests of other managers.
    pub fn start(deps: &Deps, stopping: CancellationToken) -> Arc<Self> {
        let recorder = Arc::new(Self {
            latencies: LatencyRecorder::default(),
            untimed: AtomicU64::new(0),
            server_errors: AtomicU64::new(0),
            sampled: Mutex::new(Sampled {
                history: History::starting_at(clock()),
                transient: deps.hub.transient_sent(),
                durable: None,
            }),
        });
        deps.peers.answer(
            ConnectionKind::FORWARD,
            &recorder,
            |recorder, _, request: HistoryRequest| async move { Ok(recorder.history(&request)) },
        );
        let (this, consensus, hub) = (recorder.clone(), deps.consensus.clone(), deps.hub.clone());
        spawn_boxed(async move {
            let work = async { tokio::join!(this.catch_up(&consensus), this.sample(&consensus, &hub)) };
            stopping.run_until_cancelled(work).await;
        });
        recorder
    }

    /// Records one request.
    pub fn record(&self, response: &Response, took: Duration) {
        let (status, extensions) = (response.status(), response.extensions());
        let is_stream = status == StatusCode::SWITCHING_PROTOCOLS || extensions.get::<Lasting>().is_some();
        if is_stream || extensions.get::<LongPoll>().is_some() {
            self.untimed.fetch_add(1, Ordering::Relaxed);
        } else {
            self.latencies.record(took);
        }
        if status.is_server_error() {
            self.server_errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn history(&self, request: &HistoryRequest) -> History {
        self.sampled().history.export(request.first, request.now, clock())
    }

    fn sampled(&self) -> MutexGuard<'_, Sampled> {
        // Nothing panics while the lock is held.
        self.sampled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the first totals from a linearizable read. Otherwise the log entries that are replayed after a restart would be
    /// counted as new messages.
    async fn catch_up(&self, consensus: &Consensus) {
        loop {
            if let Ok(state) = consensus.read().await {
                self.sampled().durable = Some(durable_totals(&state));
                return;
            }
            sleep(RETRY).await;
        }
    }

    async fn sample(&self, consensus: &Consensus, hub: &Hub) {
        loop {
            let (open, now) = (self.sampled().history.open, clock());
            if step_of(now) == open {
                sleep(start_of(open + 1).since(now).min(STEP)).await;
            } else {
                self.finish_step(
                    step_of(now),
                    durable_totals(&consensus.objects()),
                    hub.transient_sent(),
                );
            }
        }
    }

    fn finish_step(&self, next: u64, durable: DurableTotals, transient: u64) {
        let mut sampled = self.sampled();
        let step = Step {
            latencies: self.latencies.take(),
            untimed: self.untimed.swap(0, Ordering::Relaxed),
            server_errors: self.server_errors.swap(0, Ordering::Relaxed),
            transient: transient - sampled.transient,
            durable: sampled.durable.map(|start| [start, durable]).unwrap_or_default(),
        };
        sampled.transient = transient;
        sampled.durable = sampled.durable.map(|_| durable);
        sampled.history.finish(step, next);
    }
}
