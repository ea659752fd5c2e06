//! Decides whether a pool starts a dead container again instead of replacing it.
//!
//! After a power cut, the container has the writes since its replicas' last saves, and replacing it would delete them. The replicas
//! wait for it only while its engine responds. The pool controller bounds that wait by retiring the container.

use crate::{
    State,
    model::{Container, ContainerId, ContainerState, EngineId, EngineState, POOL_LABEL, Pool, ReplicaId},
};

impl State {
    /// The pool container that has the newest files of a waiting replica, if its pool may still use it.
    pub(crate) fn pool_container_with_files(&self, replica: ReplicaId) -> Option<&Container> {
        let container = self.containers.get(&self.open_directory_of(replica)?)?;
        let pool = self.pool(container.labels.engine.get(POOL_LABEL)?.parse().ok()?)?;
        let number = pool.number_of(container.name.as_str())?;
        self.pool_container(pool, number)?;
        let (member, spec) = (pool.members.get(&number)?, &self.agents.get(&replica.agent)?.spec);
        // A container whose saves were failing is set aside for an operator.
        let is_usable = !member.leaving
            && !member.has_unsaved
            && container.drain.as_ref().is_none_or(|drain| drain.by_runner);
        let needs_it = spec.has_saves() && !spec.keeps_only_volumes() && self.is_pending(replica);
        (is_usable && needs_it).then_some(container)
    }

    /// The container that a replica waits for while its pool starts it again.
    pub(crate) fn restarting_container(&self, replica: ReplicaId) -> Option<ContainerId> {
        let container = self.pool_container_with_files(replica)?;
        let is_coming = container.fenced
            || container.waits_for_runner()
            || container.state == ContainerState::Ready && container.assessment.is_none();
        (is_coming && self.engine_responds(container.engine.as_ref()?.engine)).then_some(container.id)
    }

    /// Whether a pool's container has the newest files of a waiting replica.
    pub fn has_awaited_files(&self, id: ContainerId) -> bool {
        self.pending().any(|(replica, _)| {
            self.pool_container_with_files(replica)
                .is_some_and(|one| one.id == id)
        })
    }

    /// Whether an empty container is not spare, because a replica will return to its files there.
    pub fn expects_replica(&self, id: ContainerId) -> bool {
        self.pending().any(|(replica, agent)| {
            self.pool_container_with_files(replica)
                .is_some_and(|one| one.id == id)
                && (self.restarting_container(replica).is_some() || self.unmet_dependency(agent).is_some())
        })
    }

    pub fn engine_responds(&self, id: EngineId) -> bool {
        self.engine(id)
            .is_some_and(|engine| engine.state == EngineState::Connected)
            && self
                .worker_of(id)
                .is_none_or(|worker| worker.state == ContainerState::Ready)
    }

    /// Whether a pool could replace a container of a failed engine on another one.
    pub fn can_leave_engine(&self, pool: &Pool) -> bool {
        self.usable_engines(pool).next().is_some()
            && self.project_home(pool).is_none_or(|home| !home.has_volumes)
    }
}
