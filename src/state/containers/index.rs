//! Secondary indexes and counts of containers, derived from their records.

use crate::{
    Index,
    model::{Container, ContainerId, DrainState},
};

impl Index {
    pub(crate) fn reserved_memory(&self, container: ContainerId) -> u64 {
        self.placed
            .get(&container)
            .map_or(0, |placed| placed.used.memory_bytes)
    }

    pub(crate) fn note_container(&mut self, container: &Container) {
        self.container_names.insert(container.name.clone(), container.id);
        if let Some(theirs) = &container.engine_container {
            self.engine_containers.insert(theirs.clone(), container.id);
        }
        if let Some(token) = container.joined_with {
            *self.joined.entry(token).or_default() += 1;
        }
        if let Some(drain) = &container.drain
            && drain.state != DrainState::Drained
        {
            self.draining
                .insert(container.id, drain, self.placed.get(&container.id));
        }
        self.shared_memory
            .insert(container, self.reserved_memory(container.id));
        self.note_candidate(container);
        self.container_bytes += container.bytes();
    }

    pub(crate) fn forget_container(&mut self, container: &Container) {
        self.container_names.remove(&container.name);
        if let Some(theirs) = &container.engine_container {
            self.engine_containers.remove(theirs);
        }
        if let Some(token) = container.joined_with {
            let others = self.joined.remove(&token).unwrap_or_default().saturating_sub(1);
            if others > 0 {
                self.joined.insert(token, others);
            }
        }
        self.draining.remove(container.id);
        self.shared_memory
            .remove(container.id, self.reserved_memory(container.id));
        self.forget_candidate(container);
        self.container_bytes -= container.bytes();
    }
}
