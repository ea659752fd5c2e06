//! Decides whether the agents in a spec's `depends_on` are ready.
//!
//! The order holds for the first start, for updates and after a failover. An agent that has run before does not wait for something
//! that only an operator could bring about, because a lost container would then keep it down.

use crate::{
    ReplicaStatus, State,
    model::{Agent, AgentState, Dependency, Desired, Readiness, RolloutState, Timestamp},
};

/// When an agent first got the process that it runs now. Scaling does not change this, and a revert takes it back.
fn changed_at(agent: &Agent) -> Timestamp {
    let before = agent
        .history
        .iter()
        .take_while(|past| !past.spec.runs_as(&agent.spec));
    before.last().map_or(agent.deployed_at, |past| past.until)
}

impl State {
    /// The first dependency that an agent must wait for.
    pub(crate) fn unmet_dependency<'a>(&self, agent: &'a Agent) -> Option<&'a Dependency> {
        agent
            .spec
            .depends_on
            .iter()
            .find(|dependency| !agent.has_lost_reach(&dependency.agent) && !self.is_met(agent, dependency))
    }

    /// Whether an agent waits for a job that is running, such as a long migration.
    pub(crate) fn awaits_running_job(&self, agent: &Agent) -> bool {
        let awaited = self
            .unmet_dependency(agent)
            .filter(|one| one.until == Readiness::Completed);
        let job = awaited.and_then(|one| self.find_agent(&one.agent));
        job.is_some_and(|job| {
            self.placements_of(job.id)
                .any(|one| one.state == AgentState::Running)
        })
    }

    fn is_met(&self, agent: &Agent, dependency: &Dependency) -> bool {
        let has_run = agent.replicas.iter().any(|replica| replica.epoch > 0);
        let other = self.find_agent(&dependency.agent);
        let Some(other) = other.filter(|other| other.desired == Desired::Running) else {
            return has_run;
        };
        let replicas = self.replicas(other);
        let has_started = |one: &ReplicaStatus| match one.state {
            AgentState::Starting => other.spec.health.is_some() || one.restarts() > 0,
            state => state == AgentState::Running || state.is_terminal(),
        };
        match dependency.until {
            Readiness::Started => replicas.iter().any(has_started),
            Readiness::Healthy => {
                let is_healthy =
                    |one: &ReplicaStatus| one.state == AgentState::Running || other.is_asleep(one.id.ordinal);
                let has_ended =
                    |one: &ReplicaStatus| matches!(one.state, AgentState::Stopped | AgentState::Failed);
                replicas.iter().any(is_healthy) || (has_run && replicas.iter().all(has_ended))
            }
            Readiness::Completed => {
                let is_done =
                    |one: &ReplicaStatus| one.state == AgentState::Stopped && one.exit_code == Some(0);
                // The job's latest spec, such as a failed migration, concerns only the specs that came after it.
                let is_rolled_out = agent
                    .rollout
                    .as_ref()
                    .is_some_and(|one| one.state == RolloutState::Done);
                let job_changed_at = other.history.last().map_or(other.deployed_at, |past| past.until);
                replicas.iter().all(is_done)
                    || (has_run && (is_rolled_out || changed_at(agent) < job_changed_at))
            }
        }
    }
}
