//! The end of a session when the runner shuts down: the drain, the stop of the agents, and the goodbye.

use std::time::Duration;

use tokio::task::JoinHandle;

use super::Session;
use crate::{GRACE, error::SessionError, model::session::FromRunner, task::spawn_boxed};

/// How long a runner that stops waits for the upload of its agents' last output.
const LAST_OUTPUT: Duration = Duration::from_millis(500);

impl Session<'_> {
    pub(crate) fn request_drain(&mut self) -> Result<(), SessionError> {
        self.link.push(&FromRunner::Drain)
    }

    /// Heartbeats go on while agents use their grace: managers must not take the container for lost.
    pub(super) fn begin_to_stop(&mut self) {
        if let Some(mut supervisor) = self.runner.supervisor.take() {
            let services = self.runner.facilities.clone();
            self.stopping = Some(spawn_boxed(async move {
                supervisor.stop_all_within(GRACE).await;
                let (tails, export) = (&services.tails, &services.export);
                tokio::join!(tails.flushed(None, LAST_OUTPUT), export.flushed(LAST_OUTPUT));
            }));
        }
    }

    /// Sends the remaining reports and the goodbye, and waits until the manager has committed them.
    pub(crate) async fn leave(mut self) -> Result<(), SessionError> {
        self.tell()?;
        while self.told.more {
            self.tell()?;
        }
        self.link.send(&FromRunner::Goodbye).await?;
        self.link.close().await?;
        self.runner.has_left = true;
        Ok(())
    }
}

/// Waits for the agents' end, once they are being stopped.
pub(super) async fn stopped(stopping: &mut Option<JoinHandle<()>>) {
    match stopping {
        Some(task) => {
            let _ = task.await;
            *stopping = None;
        }
        None => std::future::pending().await,
    }
}
