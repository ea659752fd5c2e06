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

    fn is_job_without_restarts(&self) -> bool {
        self.is_job() && self.restart == RestartPolicy::Never
    }

    /// Makes `restart = never` hold for an interrupted job as well.
    pub(super) fn add_at_most_once(&mut self) {
        self.at_most_once |= self.is_job_without_restarts();
    }

    /// The same for an update, unless the job had `restart = never` before that meant `at_most_once`.
    pub(super) fn inherit_at_most_once(&mut self, current: &Self) {
        if current.at_most_once || !current.is_job_without_restarts() {
            self.add_at_most_once();
        }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{AgentSpec, Versions};

    fn spec(kind: &str, restart: &str) -> AgentSpec {
        serde_json::from_value(json!({"name": "a", "command": "true", "kind": kind, "restart": restart}))
            .unwrap()
    }

    #[test]
    fn a_job_that_is_never_restarted_starts_at_most_once_unless_it_is_older_than_that_rule() {
        let created = |mut spec: AgentSpec| {
            spec.add_defaults(Versions::FLOOR);
            spec
        };
        let updated = |current: &AgentSpec, restart| {
            let mut next = spec("job", restart);
            next.inherit_defaults(current);
            next.at_most_once
        };
        let new = created(spec("job", "never"));
        assert!(new.at_most_once && updated(&new, "never") && !updated(&new, "on_failure"));
        assert!(updated(&spec("job", "always"), "never") && !updated(&spec("job", "never"), "never"));
        assert!(
            !created(spec("service", "never")).at_most_once && !created(spec("job", "always")).at_most_once
        );
    }
}
