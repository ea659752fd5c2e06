//! Counts an agent's replicas by container, engine or label, for affinity and spread rules.

use std::collections::BTreeMap;

use crate::{
    State,
    model::{Affinity, Agent, Container, Domain, Name},
};

/// The number of one agent's replicas in each topology domain.
#[derive(Debug)]
pub struct TopologyCounts<'a> {
    /// The agent whose replicas are counted.
    pub agent: &'a Name,
    /// The topology key: `container`, `engine` or the key of a label.
    pub by: &'a str,
    counts: BTreeMap<Domain<'a>, usize>,
}

impl<'a> TopologyCounts<'a> {
    /// Counts the replicas of the agent with this name; one that is not there has none.
    pub fn of(state: &'a State, agent: &'a Name, by: &'a str) -> Self {
        let mut counts = BTreeMap::new();
        let placements = state
            .find_agent(agent)
            .into_iter()
            .flat_map(|agent| state.placements_of(agent.id));
        for placement in placements.filter(|placement| !placement.is_terminal()) {
            if let Some(container) = state.container(placement.container) {
                *counts.entry(Domain::of(container, by)).or_default() += 1;
            }
        }
        Self { agent, by, counts }
    }

    /// Counts whom some affinities of an agent name.
    pub fn named(state: &'a State, agent: &'a Agent, affinities: &'a [Affinity]) -> Vec<Self> {
        let count =
            |one: &'a Affinity| Self::of(state, one.agent.as_ref().unwrap_or(&agent.spec.name), &one.by);
        affinities.iter().map(count).collect()
    }

    /// How many are in the domain of a container.
    pub fn near(&self, container: &'a Container) -> usize {
        self.counts
            .get(&Domain::of(container, self.by))
            .copied()
            .unwrap_or_default()
    }
}
