//! Remembers whether the direct connections to a replica wait for its saves.
//!
//! The spec only asks for that, and a machine may lack the means. The runner's report is kept beyond its placement, because it matters
//! most when that machine is dead.

use std::collections::BTreeSet;

use crate::{
    State,
    model::{Agent, AgentId, Placement, PlacementRole, ReplicaId, session::PlacementReport},
};

impl State {
    /// What the runner of a replica's latest process has reported.
    pub(crate) fn is_relayed(&self, id: ReplicaId) -> Option<bool> {
        self.agent(id.agent)?.replica(id.ordinal)?.is_relayed
    }

    pub(crate) fn note_relay(&mut self, placement: &Placement, report: &PlacementReport) {
        let is_relayed = report.details.is_relayed;
        let id = placement.replica;
        let is_news = is_relayed.is_some() && is_relayed != self.is_relayed(id);
        if self.is_v5() && is_news && placement.role == PlacementRole::Active {
            self.change_replica(id, |replica| replica.is_relayed = is_relayed);
            // The directory was opened before the process started, so its record did not know this yet.
            if self.open_directory_of(id) == Some(placement.container) {
                self.set_writing(id, true);
            }
        }
    }

    /// A new placement has to confirm its relay, because an older runner reports nothing. A failure counts until then.
    pub(super) fn forget_relay(&mut self, id: ReplicaId) {
        if self.is_relayed(id) == Some(true) {
            self.change_replica(id, |replica| replica.is_relayed = None);
        }
    }

    /// Whether a service's saves may lack writes that it has confirmed, because its container has no relay.
    pub(crate) fn lacks_relay(&self, agent: &Agent) -> bool {
        let mut replicas = agent.replicas.iter().take(agent.spec.replicas as usize);
        replicas.any(|one| one.is_relayed == Some(false)) && agent.spec.holds_direct_connections()
    }

    /// All such services. Each has a pool, so this does not visit the other agents.
    pub fn services_without_relay(&self) -> BTreeSet<AgentId> {
        let services = self
            .pools()
            .filter_map(|pool| self.find_agent(pool.spec.service_agent()?));
        services
            .filter(|agent| self.lacks_relay(agent))
            .map(|agent| agent.id)
            .collect()
    }
}
