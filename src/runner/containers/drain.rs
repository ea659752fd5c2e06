//! Drains the container, and those on the runner's engine, before the runner shuts down.

use std::{sync::Arc, time::Duration};

use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    agents::context::RunnerServices,
    connection::reports::{Latest, Reports},
    model::{CallResponse, MAX_CALL_ANSWER_BYTES, RunnerCall},
    task::spawn_boxed,
    wire,
};

/// The pause between questions about the drain's progress.
const POLL: Duration = Duration::from_millis(500);

/// The drain is given up after so long without an answer. It outlasts an election and a move to another manager.
const SILENT: Duration = Duration::from_secs(10);

/// The drain is given up once no replica could move for so long. One may just be waiting for a dependency that has moved.
const STUCK: Duration = Duration::from_secs(3);

/// Signals when the runner requests a drain, and when it stops the remaining agents.
pub(crate) struct ShutdownDrain {
    /// Cancelled when the drain starts. From then on, every session requests the drain.
    pub drains: CancellationToken,
    /// Cancelled when no placement is left, or when the drain is given up.
    pub stops: CancellationToken,
    _waiting: Option<AbortOnDropHandle<()>>,
}

impl ShutdownDrain {
    /// Follows `shutdown`: at once where `within` is zero, and otherwise after a drain of so long at most.
    pub(crate) fn after(
        shutdown: CancellationToken,
        within: Duration,
        reports: &Reports,
        services: &Arc<RunnerServices>,
    ) -> Self {
        if within.is_zero() {
            return Self {
                drains: CancellationToken::new(),
                stops: shutdown,
                _waiting: None,
            };
        }
        let (drains, stops) = (shutdown.clone(), CancellationToken::new());
        let (stop, reports, services) = (stops.clone(), reports.clone(), services.clone());
        let waiting = spawn_boxed(async move {
            shutdown.cancelled().await;
            tracing::info!(
                ?within,
                "this runner will exit once its replicas have moved to other containers"
            );
            let drained = timeout(within, wait_until_drained(&reports, &services)).await;
            if let Err(why) = drained.unwrap_or(Err("some replicas did not move in time")) {
                tracing::warn!("{why}; stopping without a complete drain");
            }
            stop.cancel();
        });
        Self {
            drains,
            stops,
            _waiting: Some(AbortOnDropHandle::new(waiting)),
        }
    }
}

async fn wait_until_drained(reports: &Reports, services: &RunnerServices) -> Result<(), &'static str> {
    let mut own = reports.watch();
    let is_empty = async { own.wait_for(Latest::is_empty).await.is_ok() };
    tokio::select! {
        _ = is_empty, if services.engine.is_none() || !services.uplink.has_had_session() => Ok(()),
        ended = follow(|| ask(services)) => ended,
    }
}

/// Asks about the drain until it is complete, or waiting for it is of no use.
async fn follow<F: Future<Output = Option<CallResponse>>>(ask: impl Fn() -> F) -> Result<(), &'static str> {
    let (mut answered, mut progressed) = (Instant::now(), Instant::now());
    while let Ok(answer) = timeout_at(answered + SILENT, ask()).await {
        if let Some(CallResponse::Departure {
            is_empty,
            can_progress,
        }) = answer
        {
            answered = Instant::now();
            if can_progress {
                progressed = answered;
            } else if is_empty {
                return Ok(());
            } else if progressed.elapsed() >= STUCK {
                return Err("no other container can take the remaining replicas");
            }
        } else if answered.elapsed() >= SILENT {
            break;
        }
        sleep(POLL).await;
    }
    Err("no manager with a quorum is reachable")
}

async fn ask(services: &RunnerServices) -> Option<CallResponse> {
    // It takes no turn, because the checkpoints of the moving replicas may occupy all of them.
    let mut stream = services.uplink.open(&RunnerCall::Departure).await.ok()?;
    stream.shutdown().await.ok()?;
    let answer = wire::read_frame::<CallResponse, _>(&mut stream, MAX_CALL_ANSWER_BYTES).await;
    answer.ok()?
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    fn answer(is_empty: bool, can_progress: bool) -> Option<CallResponse> {
        Some(CallResponse::Departure {
            is_empty,
            can_progress,
        })
    }

    #[tokio::test(start_paused = true)]
    async fn waits_only_while_a_replica_can_move() {
        let began = Instant::now();
        let is_late = || began.elapsed() >= 6 * SILENT;
        assert_eq!(follow(|| ready(answer(is_late(), !is_late()))).await, Ok(()));
        assert!(is_late());
        let stuck = follow(|| ready(answer(false, false))).await;
        assert!(stuck.unwrap_err().contains("no other container"));
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_without_a_manager() {
        for ended in [
            follow(|| ready(None)).await,
            follow(pending::<Option<CallResponse>>).await,
        ] {
            assert!(ended.unwrap_err().contains("no manager"));
        }
    }
}
