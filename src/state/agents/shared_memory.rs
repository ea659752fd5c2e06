//! The memory of a machine, which its containers share unless they have limits of their own.
//!
//! Each such container reports all of the machine's memory as its capacity. What is reserved in its neighbours is subtracted.

use imbl::OrdMap;

use crate::{
    State,
    model::{Container, ContainerId, EngineId, JoinTokenId, Resources},
};

/// Identifies the containers that share one machine's memory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryGroup {
    /// The containers on an engine, and the worker that offers it.
    Engine(EngineId),
    /// Any runner can claim any machine, so a claim affects only the runners that joined with the same token.
    Claimed(Option<JoinTokenId>, String),
}

impl MemoryGroup {
    /// A container that has not been inspected yet is assumed to have no limit.
    fn of(container: &Container) -> Option<Self> {
        let memory = container.capacity().memory_bytes;
        let host = container.assessment.as_ref();
        if memory == 0 || host.is_some_and(|host| host.memory_bytes != memory) {
            return None;
        }
        let own = container.engine.as_ref().map(|place| place.engine);
        match container.offered_engine.or(own) {
            Some(engine) => Some(Self::Engine(engine)),
            None => Some(Self::Claimed(
                container.joined_with,
                container.machine()?.to_owned(),
            )),
        }
    }
}

/// The group of each container that has one, and the bytes that are reserved in each group.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct SharedMemory {
    groups: OrdMap<ContainerId, MemoryGroup>,
    reserved: OrdMap<MemoryGroup, u128>,
}

impl SharedMemory {
    /// Adds a container in which `bytes` are reserved already.
    pub(crate) fn insert(&mut self, container: &Container, bytes: u64) {
        if let Some(group) = MemoryGroup::of(container) {
            self.groups.insert(container.id, group);
            self.reserve(container.id, bytes);
        }
    }

    pub(crate) fn remove(&mut self, container: ContainerId, bytes: u64) {
        self.release(container, bytes);
        self.groups.remove(&container);
    }

    pub(super) fn reserve(&mut self, container: ContainerId, bytes: u64) {
        if let Some(group) = self.groups.get(&container).filter(|_| bytes > 0) {
            *self.reserved.entry(group.clone()).or_default() += u128::from(bytes);
        }
    }

    pub(super) fn release(&mut self, container: ContainerId, bytes: u64) {
        if let Some(group) = self.groups.get(&container).filter(|_| bytes > 0) {
            let before = self.reserved.remove(group).unwrap_or_default();
            if before > u128::from(bytes) {
                self.reserved.insert(group.clone(), before - u128::from(bytes));
            }
        }
    }
}

impl State {
    /// The group with which a container shares its memory, if any.
    pub fn memory_group(&self, container: ContainerId) -> Option<&MemoryGroup> {
        self.index
            .shared_memory
            .groups
            .get(&container)
            .filter(|_| self.is_v3())
    }

    /// A container's capacity, without the memory that is reserved in the other containers of its group.
    pub(crate) fn usable_capacity(&self, container: &Container) -> Resources {
        let group = self.memory_group(container.id);
        let Some(all) = group.and_then(|group| self.index.shared_memory.reserved.get(group)) else {
            return container.capacity();
        };
        let others = all.saturating_sub(self.index.reserved_memory(container.id).into());
        container.capacity().minus(Resources {
            memory_bytes: others.try_into().unwrap_or(u64::MAX),
            ..Resources::default()
        })
    }
}
