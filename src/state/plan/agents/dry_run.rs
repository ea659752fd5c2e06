//! What a change of an agent would lead to, on a copy of the state.

use std::sync::Arc;

use crate::{
    State,
    command::{Command, Rejection},
    model::{AgentId, MAX_REPLICAS, Scope},
    plan::Planner,
};

/// The state after a command, with the replicas of an agent placed that wait then. Others that wait are left out.
///
/// # Errors
/// The rejection that the command would get.
pub fn dry_run(state: &State, command: &Command, agent: AgentId) -> Result<Arc<State>, Rejection> {
    dry_run_in(state, &Scope::default(), command, agent)
}

/// Like [`dry_run`], for a token with this scope.
pub fn dry_run_in(
    state: &State,
    scope: &Scope,
    command: &Command,
    agent: AgentId,
) -> Result<Arc<State>, Rejection> {
    let mut state = Arc::new(state.clone());
    Arc::make_mut(&mut state).simulate_in(scope, command)?;
    // Each round places a replica at least.
    for _ in 0..MAX_REPLICAS {
        let Some(command) = Planner::of_agent(&state, agent)
            .plan(&state, usize::MAX)
            .command()
        else {
            break;
        };
        Arc::make_mut(&mut state).simulate(&command)?;
    }
    Ok(state)
}
