//! Changes that the planning of pools tries out on a copy of the state.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    State,
    model::{
        ContainerId, ContainerState, EngineId, EngineRef, HostInfo, Labels, MACHINE_KEY, POOL_LABEL,
        Placement, PlacementRole, Pool, Resources,
    },
};

impl State {
    /// Supposes that a container of a pool is ready, with this capacity and host information.
    pub fn suppose_ready(&mut self, pool: &Pool, number: u64, like: (Resources, Option<Arc<HostInfo>>)) {
        self.suppose_ready_on(pool, number, self.expected_engine(pool, number), like);
    }

    /// The engine of a pool's container, or the first choice for one that it has not added yet.
    pub(crate) fn expected_engine(&self, pool: &Pool, number: u64) -> Option<EngineId> {
        let member = pool.members.get(&number);
        member
            .map(|member| member.engine)
            .or_else(|| self.engine_for(pool, number))
    }

    /// Like [`Self::suppose_ready`], on a given engine.
    pub(crate) fn suppose_ready_on(
        &mut self,
        pool: &Pool,
        number: u64,
        engine: Option<EngineId>,
        (resources, assessment): (Resources, Option<Arc<HostInfo>>),
    ) -> ContainerId {
        let id = ContainerId(pool.id.0.wrapping_add(number));
        let mut container = self.blank_container(id, pool.spec.name.clone(), ContainerState::Ready, "");
        let owner = pool.id.to_string();
        let machine = engine.and_then(|engine| self.worker_of(engine)?.machine());
        let labels: BTreeMap<_, _> = pool
            .spec
            .labels
            .iter()
            .chain([(POOL_LABEL, owner.as_str())])
            .chain(machine.map(|machine| (MACHINE_KEY, machine)))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        container.labels.engine = Labels::lenient(labels).0;
        container.engine = engine.map(|engine| EngineRef {
            engine,
            container: String::new(),
        });
        (container.resources, container.assessment) = (resources, assessment);
        // A limit is known from the spec even before any container has been inspected.
        if container.assessment.is_some() || pool.spec.resources.memory_bytes == 0 {
            self.index.shared_memory.insert(&container, 0);
        }
        self.containers.insert(id, Arc::new(container));
        id
    }

    /// Supposes that a replica has moved to another container.
    pub fn suppose_moved(&mut self, source: &Arc<Placement>, to: ContainerId) {
        self.end_placement(source, None);
        if let Some(generation) = self.agent(source.replica.agent).map(|agent| agent.generation) {
            self.add_placement(source.replica, generation, to, PlacementRole::Active);
        }
    }
}
