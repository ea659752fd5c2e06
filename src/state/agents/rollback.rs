//! Chooses the generation that a rollback returns to.

use crate::{
    ReplicaStatus, State,
    command::Rejection,
    model::{Agent, AgentState, Generation, PastSpec, Placement, RolloutState},
};

impl State {
    /// Whether the current spec of an agent has not finished its roll-out, or fails in every replica.
    pub(super) fn is_unproven(&self, agent: &Agent) -> bool {
        match agent
            .rollout
            .as_ref()
            .filter(|rollout| !rollout.state.is_complete())
        {
            // The replicas that fail are those of the spec that is being reverted.
            Some(rollout) if rollout.state == RolloutState::Reverting => return false,
            Some(rollout)
                if agent
                    .spec_of(rollout.from)
                    .is_some_and(|from| !from.runs_as(&agent.spec)) =>
            {
                return true;
            }
            _ => {}
        }
        let settle = u64::from(agent.spec.update.unwrap_or_default().settle_seconds);
        let has_crashed = |one: &Placement| {
            one.restarts > 0
                && one
                    .running_since
                    .is_none_or(|since| self.now.since(since).as_secs() < settle)
        };
        let is_failing = |replica: &ReplicaStatus| match replica.state {
            AgentState::Failed | AgentState::CrashLoop => true,
            AgentState::Stopped => false,
            _ => replica.active.as_deref().is_some_and(has_crashed),
        };
        self.replicas(agent).iter().all(is_failing)
    }
}

/// Generation `to`, or else the last one that ran a different process and worked.
pub(crate) fn target(agent: &Agent, to: Option<Generation>) -> Result<&PastSpec, Rejection> {
    let name = &agent.spec.name;
    let missing = |what: &str| {
        Rejection::Busy(format!(
            "agent `{name}` has no earlier generation {what} in its history: run `quorate agent history {name}` to list them"
        ))
    };
    if let Some(to) = to {
        let found = agent.history.iter().find(|past| past.generation == to);
        return found.ok_or_else(|| missing(&to.to_string()));
    }
    let mut skipped: Option<&PastSpec> = None;
    for past in agent.history.iter().rev() {
        if past.spec.runs_as(&agent.spec) {
            // The failed update has been undone already. Going further back would undo a good one, too.
            if skipped.is_some() && !past.unproven {
                break;
            }
        } else if past.unproven || skipped.is_some_and(|later| later.spec.runs_as(&past.spec)) {
            skipped = Some(past);
        } else {
            return Ok(past);
        }
    }
    Err(match skipped {
        None => missing("that ran a different process"),
        Some(past) => Rejection::Busy(format!(
            "agent `{name}` has nothing to roll back: generation {} failed or never finished rolling out, and has been \
             replaced already; to choose a generation yourself, pass `--to` with one from `quorate agent history {name}`",
            past.generation
        )),
    })
}

#[cfg(any(test, feature = "test-util"))]
impl crate::fixture::StateFixture {
    /// Lets a rollout from the previous generation miss its deadline, while no replica is placed. Returns whether it was reverted.
    pub fn fail_rollout(&mut self, id: crate::model::AgentId) -> bool {
        use crate::command::{AgentCommand, Command};

        let generation = |state: &State| state.agent(id).map_or(0, |agent| agent.generation);
        let failing = generation(&self.state);
        let rollout = crate::model::Rollout {
            state: RolloutState::Rolling,
            reason: "the spec was updated".into(),
            from: failing - 1,
            began: self.revision,
            stepped_at: self.state.now(),
            obstacle: None,
            probation_until: None,
        };
        self.state
            .change_agent(id, |agent| agent.rollout = Some(rollout.into()));
        // A longer step would count as an outage, which extends the deadline.
        (0..100).any(|_| {
            self.revision += 50_000;
            let advanced = self.apply(Command::Agent(AgentCommand::Advance(vec![id])));
            advanced.is_ok() && generation(&self.state) > failing
        })
    }
}
