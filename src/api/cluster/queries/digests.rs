//! Totals for each agent and each container that the state does not index, such as an agent's state.
//!
//! Computing them visits every replica. An agent's record changes with each of its placements, so an update recomputes only the
//! agents that differ from the previous state. Nothing is computed until the first query.

use std::{collections::BTreeMap, sync::Arc};

use super::ranking::Tally;
use crate::{
    model::{Agent, AgentId, AgentState, ContainerId, Name, ReplicaId, Scope, Timestamp},
    state::State,
    views::urgency,
};

/// The totals of one agent's replicas.
#[derive(Debug, PartialEq)]
pub(super) struct AgentDigest {
    pub agent: Arc<Agent>,
    /// A copy, so that sorting and searching do not follow pointers into the spec.
    pub name: Name,
    /// The first replica among those that most need attention.
    pub worst: ReplicaId,
    /// The state of that replica.
    pub state: AgentState,
    pub ready: usize,
    pub updated: usize,
    pub restarts: u32,
    /// The time of the last restart; zero if there was none.
    pub restarted_at: Timestamp,
    /// The container and the state of each placed replica.
    placed: Box<[(ContainerId, AgentState)]>,
}

impl AgentDigest {
    fn new(agent: &Arc<Agent>, state: &State) -> Self {
        let replicas = state.replicas(agent);
        let worst = replicas.iter().min_by_key(|replica| urgency(replica.state));
        let active = || replicas.iter().filter_map(|replica| replica.active.as_deref());
        Self {
            agent: agent.clone(),
            name: agent.spec.name.clone(),
            worst: ReplicaId {
                agent: agent.id,
                ordinal: worst.map_or(1, |replica| replica.id.ordinal),
            },
            state: worst.map_or(AgentState::Pending, |replica| replica.state),
            ready: replicas
                .iter()
                .filter(|one| one.state == AgentState::Running)
                .count(),
            updated: active().filter(|one| !agent.is_outdated(one)).count(),
            restarts: replicas
                .iter()
                .map(|one| one.restarts())
                .fold(0, u32::saturating_add),
            restarted_at: agent
                .replicas
                .iter()
                .map(|one| one.restarted_at)
                .max()
                .unwrap_or_default(),
            placed: replicas
                .iter()
                .filter_map(|one| Some((one.container()?, one.state)))
                .collect(),
        }
    }
}

/// The digests of one state.
#[derive(Debug, Default)]
pub(super) struct Digests {
    /// The agents of that state, and nothing else, so that other tables are not kept in memory.
    source: State,
    agents: BTreeMap<AgentId, AgentDigest>,
    /// The replicas in each container that has any.
    containers: BTreeMap<ContainerId, Tally<AgentState>>,
    no_replicas: Tally<AgentState>,
}

impl Digests {
    /// Makes these the digests of `state`, which may be older or newer than the previous one.
    pub(super) fn update(&mut self, state: &State) {
        for id in state.agents_since(&self.source) {
            let old = self.agents.remove(&id);
            for (container, replica) in old.iter().flat_map(|old| &old.placed) {
                let tally = self.containers.entry(*container).or_default();
                tally.remove(*replica);
                if tally.total() == 0 {
                    self.containers.remove(container);
                }
            }
            if let Some(agent) = state.agent(id) {
                let digest = AgentDigest::new(agent, state);
                for (container, replica) in &digest.placed {
                    self.containers.entry(*container).or_default().add(*replica, 1);
                }
                self.agents.insert(id, digest);
            }
        }
        self.source = state.only_agents();
    }

    /// All agents, by id.
    pub(super) fn agents(&self) -> impl Iterator<Item = &AgentDigest> {
        self.agents.values()
    }

    /// The agents in a scope. `state` must be the state of these digests.
    pub(super) fn agents_in<'a>(
        &'a self,
        state: &'a State,
        scope: &'a Scope,
    ) -> impl Iterator<Item = &'a AgentDigest> {
        let whole = scope.is_cluster().then(|| self.agents());
        let own = (!scope.is_cluster()).then(|| state.agents_in(scope, None));
        let own = own
            .into_iter()
            .flatten()
            .filter_map(move |agent| self.agents.get(&agent.id));
        whole.into_iter().flatten().chain(own)
    }

    /// The replicas whose active placement is in a container, by state.
    pub(super) fn replicas_in(&self, container: ContainerId) -> &Tally<AgentState> {
        self.containers.get(&container).unwrap_or(&self.no_replicas)
    }
}
