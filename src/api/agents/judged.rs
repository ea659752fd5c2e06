//! Writes an edit of an agent only over the spec against which it was judged.
//!
//! Otherwise a concurrent change, such as one that makes the agent private, could be undone by an edit that looked harmless.

use axum::{http::StatusCode, response::Response};

use super::dangers;
use crate::{
    App,
    api_types::{Changed, Danger},
    command::{AgentCommand, AgentEdit, Command, Precondition},
    http::{Code, Problem},
    model::{Agent, AgentId, Name},
    request::{
        context::Origin,
        names::absent,
        resource::{self, Named},
    },
    state::State,
};

/// How often an edit is judged while other changes of the spec get ahead of it.
const ATTEMPTS: usize = 64;

/// A condition that no agent meets.
const NEVER: Precondition = Precondition::Version(Vec::new());

/// An update, a scaling or a rollback.
pub(super) struct JudgedEdit<'a> {
    pub app: &'a App,
    pub name: &'a Name,
    pub change: &'a AgentEdit,
    /// The request's own condition.
    pub condition: &'a Precondition,
    pub allowed: &'a [Danger],
}

impl JudgedEdit<'_> {
    pub(super) fn command(&self, id: AgentId, condition: Precondition) -> Command {
        Command::Agent(AgentCommand::Change {
            id,
            change: self.change.clone(),
            condition,
        })
    }

    /// Fails if the edit is dangerous. Returns the condition under which it may be written.
    pub(super) async fn judge(&self, state: &State, agent: &Agent) -> Result<Precondition, Problem> {
        if !self.condition.holds(Some(agent.version)) {
            return Ok(NEVER);
        }
        dangers::judge(self.app, state, agent, self.change, self.allowed).await?;
        Ok(match self.condition {
            Precondition::Version(_) => Precondition::Version(vec![agent.version]),
            // The version would not do, because every report of a replica changes it.
            _ if state.is_v5() => Precondition::Generation(agent.generation),
            other => other.clone(),
        })
    }

    pub(super) async fn write(&self, origin: Origin) -> Result<Response, Problem> {
        let scope = origin.by.scope().cloned().unwrap_or_default();
        for _ in 0..ATTEMPTS {
            let state = self.app.consensus().read().await?;
            let is_repeat = origin
                .key
                .as_ref()
                .is_some_and(|key| state.answered(key).is_some());
            let (id, condition) = match resource::find_in::<Agent>(&state, &scope, self.name) {
                // The log returns the first answer. Should that have expired by then, the edit must not apply unjudged.
                Some((id, _)) if is_repeat => (id, NEVER),
                Some((id, agent)) => (id, self.judge(&state, agent).await?),
                // Only apply knows whether the key has an answer from before the agent was deleted.
                None if origin.key.is_some() => (AgentId(0), NEVER),
                None => return Err(absent(Agent::KIND, self.name)),
            };
            let command = self.command(id, condition);
            let is_bound = command.is_bound_to_generation();
            let current = |state: &State| resource::current::<Agent>(state, id);
            match self.app.write(origin.clone(), command, current).await {
                Ok(accepted) => {
                    let revision = accepted.revision;
                    return Ok(accepted.json(StatusCode::ACCEPTED, &Changed { revision }));
                }
                Err(problem) if is_bound && problem.is(Code::PreconditionFailed) => {}
                Err(problem) => return Err(problem.naming(Agent::KIND, self.name)),
            }
        }
        let detail = format!("agent `{}` has too many concurrent changes: try again", self.name);
        Err(Problem::new(Code::Overloaded, detail))
    }
}
