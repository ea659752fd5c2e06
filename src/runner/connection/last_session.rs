//! Opens one more session when a runner exits without a confirmed goodbye, for example because the signal came while it was
//! connecting. Otherwise its container would be `lost` instead of `stopped`, and jobs that have finished could run again.

use std::time::Duration;

use tokio::time::timeout;

use super::session::Session;
use crate::{Runner, access::identity::Identity, error::SessionError};

/// How long this may delay the runner's exit.
const LIMIT: Duration = Duration::from_secs(6);

/// The timeout for opening a session, so that a manager that hangs leaves time for the others.
const OPENING: Duration = Duration::from_secs(2);

/// Call it after all agents have stopped: only the reports with a result remain then.
pub(crate) async fn say_goodbye(runner: &mut Runner) {
    // The managers may have admitted a hello whose welcome never arrived.
    let is_expected = runner.start.has_been_shown() || !runner.reports.latest().is_empty();
    if runner.has_left || !is_expected {
        return;
    }
    let Some(identity) = runner.identity.take() else {
        return;
    };
    let _ = timeout(LIMIT, try_each_manager(runner, &identity)).await;
    if !runner.has_left {
        tracing::warn!(
            "no manager confirmed this runner's shutdown; its container will count as lost, and a job that has just finished may run again"
        );
    }
}

async fn try_each_manager(runner: &mut Runner, identity: &Identity) {
    for _ in 0..runner.managers.all().len() {
        let Err(error) = open_and_leave(runner, identity).await else {
            return;
        };
        error.complain(runner.managers.current());
        runner.managers.failed(Duration::ZERO);
    }
}

async fn open_and_leave(runner: &mut Runner, identity: &Identity) -> Result<(), SessionError> {
    let is_draining = runner.drains.is_cancelled();
    let silent = |_| SessionError::Silent {
        what: "respond",
        after: OPENING,
    };
    let mut session = timeout(OPENING, Session::open(runner, identity))
        .await
        .map_err(silent)??;
    // If an earlier goodbye was committed after all, this session counts as a restart, which ends the drain of the engine.
    if is_draining {
        session.request_drain()?;
    }
    session.leave().await
}
