//! Places the agents that wait.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{StreamExt, stream};
use metrics::histogram;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    StateHandle,
    command::{ControllerKind, Outcome},
    log_clock::LogClock,
    model::{ObjectKind, Tables, Timestamp},
    plan::{Plan, Planner, Waiting},
    state::State,
    task::run_blocking,
    telemetry::PLACEMENT_LATENCY,
};

/// The most placements in one entry. Applying it cannot be interrupted, and takes some tens of milliseconds.
const BATCH: usize = 2_000;

/// The shortest pause after a batch. The replicas that are deployed meanwhile share the next one.
const MIN_PAUSE: Duration = Duration::from_millis(10);

/// The longest pause after a batch.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The loop looks at least this often: what was planned and not placed is planned again then.
const PERIOD: Duration = Duration::from_secs(1);

/// Between two looks at who has waited for long.
const REVIEW: Duration = Duration::from_secs(10);

/// Proposals of a review that are under way together.
const TOGETHER: usize = 32;

/// What a plan depends on. A placement that ends makes another agent of its own.
const PLACING: Tables = Tables::of(&[ObjectKind::Container, ObjectKind::Agent]);

pub(crate) async fn run<R: StateHandle>(replica: R) {
    let mut applied = replica.watch(PLACING);
    let mut planner = Planner::default();
    let mut reviewed = Instant::now();
    let mut clock = LogClock::new();
    loop {
        applied.mark_unchanged();
        let state = replica.state();
        if state.pending().next().is_some() {
            // Replicas settle while log time stands still, and may be preempted then.
            let state = Arc::new(state.at(clock.now(&state, replica.wall())));
            let plan;
            (planner, plan) = look(planner, state.clone()).await;
            let (size, began) = (plan.bindings.len(), Instant::now());
            let placed = place(&replica, &state, plan).await;
            drop(state);
            // Also after a timeout, because that batch may still be waiting to be applied.
            if placed || size > 0 {
                sleep(pause_after(size, began.elapsed())).await;
            }
            if reviewed.elapsed() >= REVIEW {
                planner = review(&replica, planner).await;
                reviewed = Instant::now();
            }
            if placed {
                continue;
            }
        } else {
            // Nobody waits: there is nothing to remember, and no state to keep for it.
            planner = Planner::default();
        }
        // The sender lives as long as the replica, which this loop holds; a time-out is the period.
        let _ = timeout(PERIOD, applied.changed()).await;
    }
}

/// The pause after a batch of `size` placements whose commit took `commit_time`.
///
/// Full batches get at most half of the time, which leaves room for the reports that they cause. A small batch adds little load,
/// so a slow disk or an election hardly delays the next one.
fn pause_after(size: usize, commit_time: Duration) -> Duration {
    (commit_time * size as u32 / BATCH as u32).clamp(MIN_PAUSE, MAX_PAUSE)
}

/// Plans on a blocking thread.
async fn look(mut planner: Planner, state: Arc<State>) -> (Planner, Plan) {
    let planned = run_blocking(move || {
        let plan = planner.plan(&state, BATCH);
        (planner, plan)
    });
    let (planner, plan) = planned.await.unwrap_or_else(|_| {
        tracing::error!("the scheduler panicked while planning");
        Default::default()
    });
    for Waiting { more, reason, .. } in &plan.waiting {
        tracing::debug!(replicas = more + 1, %reason, "replicas are waiting for placement");
    }
    (planner, plan)
}

/// Has the state say why replicas have waited for long.
async fn review<R: StateHandle>(replica: &R, mut planner: Planner) -> Planner {
    let now = replica.state().now().max(SystemTime::now().into());
    let reviewed = run_blocking(move || (planner.review(now, BATCH), planner));
    let (commands, planner) = reviewed.await.unwrap_or_else(|_| {
        tracing::error!("a review of waiting replicas panicked");
        Default::default()
    });
    let proposals = stream::iter(commands).for_each_concurrent(TOGETHER, |command| async move {
        if let Err(error) = replica.propose(ControllerKind::Schedule, command).await {
            tracing::debug!(%error, "an update of the reasons for waiting replicas was not confirmed");
        }
    });
    proposals.await;
    planner
}

/// Proposes placements. Whether any were made.
async fn place<R: StateHandle>(replica: &R, state: &State, plan: Plan) -> bool {
    let (now, latency) = (Timestamp::from(SystemTime::now()), histogram!(PLACEMENT_LATENCY));
    for id in plan.bindings.iter().map(|binding| binding.replica) {
        if let Some(waiting) = state.agent(id.agent).and_then(|agent| agent.replica(id.ordinal)) {
            latency.record(now.since(waiting.waiting_since));
        }
    }
    let Some(command) = plan.command() else {
        return false;
    };
    match replica.propose(ControllerKind::Schedule, command).await {
        Ok(reply) => {
            tracing::debug!(revision = reply.revision, result = ?reply.result, "placed");
            matches!(reply.result, Ok(Outcome::Placed { made, .. }) if made > 0)
        }
        Err(error) => {
            tracing::warn!(%error, "placements were not confirmed");
            false
        }
    }
}
