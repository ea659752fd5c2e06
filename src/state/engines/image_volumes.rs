//! Gives an agent containers of its own if its image has a `VOLUME`, because the containers that agents share keep none.
//!
//! Only an engine that has pulled the image knows its volumes. So the leader inspects the image of a shared pool before it creates a
//! container, and the agents that wait for that container get a `container` instead. Later specs get it when they are stored.

use std::sync::Arc;

use crate::{
    State,
    model::{AgentSpec, Pool},
};

impl State {
    /// Whether a pool without `container` settings needs a `ClaimVolumes` step if its image has volumes.
    pub fn may_have_unknown_volumes(&self, pool: &Pool) -> bool {
        self.is_v5() && pool.spec.is_for_image() && pool.container.is_none() && !pool.has_image_volumes
    }

    /// Records that the image of such a pool has volumes.
    pub(super) fn note_image_volumes(&mut self, pool: &mut Pool) {
        pool.has_image_volumes = true;
        let users = self.index.image_users.get(&pool.spec.image_key()).cloned();
        for id in users.iter().flatten() {
            // A generation that has started must not change.
            let waiting = self.agent(*id).filter(|agent| {
                self.placements_of(*id)
                    .all(|one| one.generation != agent.generation)
            });
            if let Some(container) = waiting.and_then(|agent| agent.spec.container_for_volumes()) {
                self.change_agent(*id, |agent| {
                    Arc::make_mut(&mut agent.spec).container = Some(container);
                });
            }
        }
    }

    /// Completes a spec with an `image` that is about to replace the `current` one, or to be an agent's first.
    pub(crate) fn with_kept_image(
        &self,
        current: Option<&AgentSpec>,
        mut spec: Arc<AgentSpec>,
    ) -> Arc<AgentSpec> {
        if !self.is_v5() || spec.image.is_none() {
            return spec;
        }
        // An agent's first image gets the default of a new agent.
        if current.is_some_and(|current| current.image.is_none()) {
            Arc::make_mut(&mut spec).keep_image();
        }
        let pool = spec.image_key().and_then(|key| self.image_pool(&key));
        if pool.is_some_and(|pool| pool.has_image_volumes)
            && let Some(container) = spec.container_for_volumes()
        {
            Arc::make_mut(&mut spec).container = Some(container);
        }
        spec
    }
}
