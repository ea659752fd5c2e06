//! The settings that decide whether an interrupted job starts again.

use crate::{AgentKind, AgentSpec, RestartPolicy, SpecError};

impl AgentSpec {
    /// Whether the agent runs to completion.
    pub fn is_job(&self) -> bool {
        self.kind == AgentKind::Job
    }

    /// Whether the spec shows that a job expects to be stopped, and to continue in another process.
    pub fn expects_interruption(&self) -> bool {
        self.restart == RestartPolicy::OnFailure || self.drain_seconds == Some(0) || self.checkpoint.is_some()
    }

    pub(crate) fn check_at_most_once(&self) -> Result<(), SpecError> {
        if self.at_most_once && !self.is_job() {
            return Err(SpecError::Rule(
                "only a job can be `at_most_once`: set `kind` to `job`",
            ));
        }
        if self.at_most_once && self.restart == RestartPolicy::OnFailure {
            return Err(SpecError::Rule(
                "`restart = on_failure` starts a job again, which `at_most_once` forbids: remove one of them",
            ));
        }
        Ok(())
    }
}
