//! Chooses the engine to which a project with saved volumes moves by itself.
//!
//! A move abandons the old volumes. So a project that fits nowhere else stays, and runs again when its engine returns.

use std::time::Duration;

use super::pool::suppose;
use crate::{
    State,
    fit::{self, Needs},
    model::{Agent, Desired, EngineId, HostInfo, Pool},
};

/// If a pool's project has to leave its engine: the least loaded one that suits its agents, and how long it waits first.
pub fn failover(state: &State, pool: &Pool) -> Option<(EngineId, Duration)> {
    let delay = state.failover_delay(pool)?;
    let mut agents = state.project_agents(&pool.container.as_ref()?.project);
    agents.retain(|agent| agent.desired == Desired::Running);
    let mut engines = state.least_loaded_engines(pool).into_iter();
    let engine = engines.find(|engine| {
        agents
            .iter()
            .all(|agent| suits(state, agent, *engine) != Some(false))
    })?;
    Some((engine, delay))
}

/// Whether a new container on an engine would meet an agent's constraints and requests, if that is known.
fn suits(state: &State, agent: &Agent, engine: EngineId) -> Option<bool> {
    let (pool, mut supposed) = (state.image_pool(&agent.spec.image_key()?)?, state.clone());
    let id = suppose(&mut supposed, pool, pool.next, Some(engine));
    let container = supposed.container(id)?;
    if fit::left(Needs::of(&agent.spec), supposed.offer(container)).is_err() {
        return Some(false);
    }
    let of_namespace = state
        .namespace_of(&agent.spec.name)
        .and_then(|one| state.excluding_term(one, container));
    let failing = of_namespace.or_else(|| agent.spec.constraints.failing(|key| container.fact(key)));
    // Only a runner can find out what the image has.
    let is_unknown = container.assessment.is_none() && failing.is_some_and(HostInfo::decides);
    (!is_unknown).then_some(failing.is_none())
}
