//! The container for one replica, found by a look at each of them.
//!
//! It is for agents whose choice depends on who else is there, and for explanations. All others get the same choice from
//! a heap ([`super::class`]), at a cost that does not grow with the number of containers.

use std::{cmp::Reverse, sync::Arc};

use super::{
    filter_summary::FilterSummary,
    fleet::Host,
    score::{Score, score},
};
use crate::{
    MAX_SPREAD_BY_DEFAULT, State,
    fit::{FeasibilityChecker, FilterFailure, TopologyCounts},
    model::{
        Agent, AgentSpec, Container, ContainerId, Domain, HostInfo, MACHINE_KEY, Replica, ReplicaId, Strategy,
    },
};

/// The topology keys by which an agent's replicas are kept apart, the more important one first.
pub(in crate::plan) fn spread_keys(spec: &AgentSpec) -> Vec<&str> {
    let by_default = spec.affinity.is_empty() && (2..=MAX_SPREAD_BY_DEFAULT).contains(&spec.replicas);
    match (spec.spread.as_deref(), spec.strategy) {
        (Some(Domain::CONTAINER), _) | (None, Strategy::Spread) => vec![Domain::CONTAINER, MACHINE_KEY],
        (Some(key), _) => vec![key, MACHINE_KEY, Domain::CONTAINER],
        (None, Strategy::LeastLoaded) if by_default => vec![MACHINE_KEY],
        (None, _) => Vec::new(),
    }
}

/// Whether the choice for an agent's replicas depends on more than a class knows.
pub(super) fn is_particular(state: &State, agent: &Agent) -> bool {
    let spec = &agent.spec;
    spec.strategy == Strategy::Affinity
        || state.namespace_of(&spec.name).is_some()
        || !spread_keys(spec).is_empty()
        || spec.needs_new_runner()
        // A replica prefers the container with its files, and has none before its first placement.
        || spec.keeps_files() && agent.replicas.iter().any(|replica| replica.epoch > 0)
        || state.has_new_saves(agent.id)
        || !spec.depends_on.is_empty()
        || !(spec.affinity.is_empty() && spec.anti_affinity.is_empty() && spec.ports.is_empty())
        || agent.replicas.iter().any(|replica| replica.moves > 0 || !replica.avoids.is_empty())
        || agent
            .replica_ids()
            .any(|id| state.full_homes(id).next().is_some() || state.files_bytes(id) > 0)
}

/// The rank of a container that passed the filters. Fields are compared in order, and the lowest rank is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::plan) struct CandidateRank {
    /// Starting anywhere but with its open state directory loses the writes since the last save.
    loses_writes: bool,
    disk_full: bool,
    /// The replica has just crashed here, or failed after it was moved here.
    crashed_here: bool,
    /// The number of the agent's own replicas near the container, for each of its [`spread_keys`].
    crowd: [usize; 3],
    friends: Reverse<usize>,
    /// A replica with saves would see its files at other paths, or have another user name.
    changes_identity: bool,
    /// A namespace fills the containers that it has before it closes another one to other namespaces.
    claims_container: bool,
    lacks_cache: bool,
    score: Score,
}

/// Weighs containers for one replica.
pub(in crate::plan) struct Choice<'a> {
    state: &'a State,
    applicant: FeasibilityChecker<'a>,
    strategy: Strategy,
    has_namespace: bool,
    crashed_in: Option<ContainerId>,
    failed_in: Vec<ContainerId>,
    has_directory: Option<ContainerId>,
    /// The container that the replica has just left, which has its bundles and its files.
    has_cache: Option<ContainerId>,
    has_saves: bool,
    /// The description of the container that the replica is in, or was last in.
    last_host: Option<&'a HostInfo>,
    crowd: Vec<TopologyCounts<'a>>,
    friends: Vec<TopologyCounts<'a>>,
}

impl<'a> Choice<'a> {
    pub(in crate::plan) fn of(state: &'a State, agent: &'a Agent, replica: Option<&Replica>) -> Self {
        let spec = &agent.spec;
        let own = |by| TopologyCounts::of(state, &spec.name, by);
        let mut friends = TopologyCounts::named(state, agent, &spec.affinity);
        if friends.is_empty() && spec.strategy == Strategy::Affinity {
            friends.push(own(Domain::CONTAINER));
        }
        let crashed = replica
            .filter(|replica| replica.moves > 0)
            .and_then(|replica| replica.previous);
        let previous = replica
            .and_then(|replica| replica.previous)
            .map(|(_, container)| container);
        Self {
            state,
            applicant: FeasibilityChecker::of(state, agent),
            strategy: spec.strategy,
            has_namespace: state.namespace_of(&spec.name).is_some(),
            crashed_in: crashed.map(|(_, container)| container),
            failed_in: replica
                .iter()
                .flat_map(|one| &one.avoids)
                .map(|one| one.container)
                .collect(),
            has_directory: None,
            has_cache: previous.filter(|_| spec.bundles.is_some() || spec.has_saves()),
            has_saves: spec.has_saves(),
            last_host: previous.and_then(|id| state.container(id)?.assessment.as_deref()),
            crowd: spread_keys(spec).into_iter().map(own).collect(),
            friends,
        }
    }

    /// # Errors
    /// The first filter that says no.
    pub(super) fn weigh(&self, container: &'a Container) -> Result<CandidateRank, FilterFailure<'a>> {
        self.applicant.check(container)?;
        let near = |company: &TopologyCounts<'a>| company.near(container);
        Ok(CandidateRank {
            disk_full: container.assessment.as_ref().is_some_and(|host| host.disk_full),
            crashed_here: self.crashed_in == Some(container.id) || self.failed_in.contains(&container.id),
            loses_writes: self.has_directory.is_some_and(|id| id != container.id),
            crowd: std::array::from_fn(|at| self.crowd.get(at).map_or(0, near)),
            friends: Reverse(self.friends.iter().map(near).sum()),
            claims_container: self.has_namespace && self.state.awaits_tenant(container),
            changes_identity: self.has_saves && self.changes_identity(container),
            lacks_cache: self.has_cache.is_some_and(|id| id != container.id),
            score: score(self.strategy, &Host::of(self.state, container)),
        })
    }

    fn changes_identity(&self, container: &Container) -> bool {
        match (self.last_host, container.assessment.as_deref()) {
            (Some(last), Some(host)) => {
                last.other_path != host.other_path || last.separation.own_users != host.separation.own_users
            }
            (None, host) => host.is_some_and(|host| host.other_path.is_some()),
            (_, None) => false,
        }
    }

    /// Also applies what restricts one replica of the agent.
    pub(super) fn for_replica(self, replica: ReplicaId) -> Self {
        let applicant = self.applicant.for_replica(replica);
        let current = self
            .state
            .active(replica)
            .and_then(|one| self.state.container(one.container));
        Self {
            applicant,
            last_host: current
                .and_then(|one| one.assessment.as_deref())
                .or(self.last_host),
            has_directory: self.state.open_directory_of(replica),
            ..self
        }
    }

    /// Also requires disk space for one replica's files.
    pub(in crate::plan) fn with_files(self, replica: ReplicaId) -> Self {
        let applicant = self.applicant.with_files(replica);
        Self { applicant, ..self }
    }

    /// Takes this container only where no other one fits.
    pub(in crate::plan) fn avoiding(self, crashed_in: Option<ContainerId>) -> Self {
        Self { crashed_in, ..self }
    }

    /// # Errors
    /// Why no container fits.
    pub(in crate::plan) fn best(&self) -> Result<ContainerId, Arc<str>> {
        self.best_of(|_| true)
    }

    /// # Errors
    /// Why none of these containers fits.
    pub(in crate::plan) fn best_of(
        &self,
        which: impl Fn(ContainerId) -> bool,
    ) -> Result<ContainerId, Arc<str>> {
        self.applicant.dependencies().map_err(|why| why.to_string())?;
        let mut refusals = FilterSummary::default();
        let containers = self.state.containers(None).filter(|one| which(one.id));
        let fitting = containers.filter_map(|container| {
            let merit = self.weigh(container).map_err(|why| refusals.add(why));
            Some((merit.ok()?, container.id))
        });
        fitting
            .min()
            .map(|(_, id)| id)
            .ok_or_else(|| refusals.reason().into())
    }
}

#[cfg(test)]
#[path = "choice_tests.rs"]
mod tests;
