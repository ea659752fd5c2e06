//! Renders the objects that the cache stores in the API's response format.

use std::sync::Arc;

use serde::Serialize;

use super::resource::Resource;
use crate::{
    api_types::PlacementView,
    cache::Shapes,
    cluster::{health::health_of, member_status, topology},
    consensus::Status,
    model::{Agent, Container, Engine, Placement, PlacementRole, hub::MailboxId},
    state::State,
    views,
};

/// The API's shapes, for the cache. What lies there is for all who can read it: no more than viewers see.
#[derive(Debug, Clone, Copy)]
pub struct ApiShapes;

fn json<T: Serialize>(value: &T) -> Vec<u8> {
    // Made of strings, numbers and maps with keys of text, which always can be written as JSON; were it not
    // so, readers would find nothing in it and be answered from local state.
    serde_json::to_vec(value).unwrap_or_default()
}

impl Shapes for ApiShapes {
    fn container(&self, state: &State, container: &Container) -> Vec<u8> {
        json(&container.view(state))
    }

    fn agent(&self, state: &State, agent: &Agent) -> Vec<u8> {
        let mut view = agent.view(state);
        view.hide_environment();
        view.hide_output();
        json(&view)
    }

    fn engine(&self, state: &State, engine: &Engine) -> Vec<u8> {
        json(&engine.view(state))
    }

    fn placement(&self, state: &State, agent: &Agent) -> Option<Vec<u8>> {
        let acts = |one: &&Arc<Placement>| one.role == PlacementRole::Active;
        let mut active = state.placements_of(agent.id).filter(acts).peekable();
        let placement = *active.peek()?;
        let all = active.map(|one| (one.replica.ordinal, (one.container, one.epoch)));
        let container = placement.container;
        Some(json(&PlacementView {
            agent: agent.id,
            agent_name: agent.spec.name.clone(),
            container,
            container_name: state.container(container).map(|container| container.name.clone()),
            epoch: placement.epoch,
            replicas: all.collect(),
        }))
    }

    fn topology(&self, state: &State, status: &Status) -> Vec<u8> {
        json(&topology::registered(state, status))
    }

    fn hub(&self, state: &State) -> Vec<u8> {
        json(&views::hub_stats(state))
    }

    fn mailbox(&self, state: &State, id: &MailboxId) -> Option<Vec<u8>> {
        views::mailbox(id, state.mailbox(id)?, state, state.now())
            .as_ref()
            .map(json)
    }

    fn health(&self, state: &State, status: &Status) -> Vec<u8> {
        let voters = || status.managers.values().filter(|manager| manager.voter);
        let (all, healthy) = (
            voters().count(),
            voters().filter(|manager| manager.healthy).count(),
        );
        let quorum = if 2 * healthy > all {
            Ok(())
        } else {
            Err(format!(
                "the leader is in contact with only {healthy} of {all} voters and may have lost leadership"
            ))
        };
        json(&health_of(
            state,
            status,
            &member_status::unasked(status),
            quorum,
            None,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{model::AgentId, state::fixture::StateFixture};

    #[test]
    fn the_cache_gets_no_environments() {
        let mut bench = StateFixture::new();
        let secret = ("PASSWORD".to_owned(), "swordfish".to_owned());
        let check = serde_json::json!({"kind": "exec", "command": ["redis-cli", "-a", "swordfish"]});
        let deployed = bench.deploy(1, |spec| {
            spec.env = [secret].into();
            spec.args = vec!["--requirepass".into(), "swordfish".into()];
            spec.health = serde_json::from_value(check).unwrap();
        });
        deployed.unwrap();
        let state = &bench.state;
        let agent = state.agent(AgentId(1)).unwrap();
        let shown = String::from_utf8(ApiShapes.agent(state, agent)).unwrap();
        assert!(shown.contains(r#""PASSWORD":"(hidden)""#), "{shown}");
        assert!(!shown.contains("swordfish"), "{shown}");
        assert_eq!(agent.spec.env["PASSWORD"], "swordfish", "the state has it");
    }
}
