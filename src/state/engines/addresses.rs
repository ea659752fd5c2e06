//! Passes a service's published ports and its address from its old container to its new one.
//!
//! The new container is created and *prepared* while the old one serves, and starts when that has been removed.

use std::sync::Arc;

use crate::{
    State,
    model::{AgentSpec, EngineState, Pool},
};

/// The most fixed addresses of a project. They fit into half of a /24 network.
const MAX_ADDRESSES: u8 = 120;

impl State {
    fn has_fixed_address(&self, pool: &Pool) -> bool {
        self.is_v4()
            && self
                .service_of(pool)
                .is_some_and(|agent| agent.spec.keeps_address())
    }

    /// The number of the address for a pool's new container, if its agent keeps one.
    pub(super) fn assign_address(&mut self, pool: &Pool) -> Option<u8> {
        let agent = pool
            .spec
            .service_agent()
            .filter(|_| self.has_fixed_address(pool))?;
        let (project, mut all) = (
            &pool.container.as_ref()?.project,
            self.project_home(pool)?.addresses.clone(),
        );
        if !all.contains_key(agent) {
            if all.len() >= MAX_ADDRESSES.into() {
                all.retain(|name, _| {
                    self.project_pools(project)
                        .any(|one| one.spec.service_agent() == Some(name))
                });
            }
            let free = (1..=MAX_ADDRESSES).find(|number| all.values().all(|taken| taken != number))?;
            all.insert(agent.to_owned(), free);
            self.home_mut(project)?.addresses.clone_from(&all);
        }
        all.get(agent).copied()
    }

    /// Whether another container of the same agent may have this one's address, or a port that it publishes. The engine itself
    /// reports a conflict with anything else.
    pub fn waits_for_port(&self, pool: &Pool, number: u64) -> bool {
        let Some((container, member)) = pool.container.as_ref().zip(pool.members.get(&number)) else {
            return false;
        };
        let needs_address = member.address != 0 && self.has_fixed_address(pool);
        let clashes = |other: &&Arc<Pool>| {
            let mut theirs = other.container.iter().flat_map(|one| one.host_ports());
            other.spec.service_agent() == pool.spec.service_agent()
                && (needs_address || theirs.any(|port| container.host_ports().any(|own| own == port)))
        };
        self.pool_container(pool, number).is_none()
            && self.pools().filter(clashes).any(|other| {
                other.members.iter().any(|(at, one)| {
                    one.engine == member.engine && (one.leaving || self.pool_container(other, *at).is_some())
                })
            })
    }

    /// Whether a container is created and can start as soon as its predecessor is removed.
    pub fn is_prepared(&self, pool: &Pool, number: u64) -> bool {
        let member = pool.members.get(&number);
        // On an engine that is gone it must fail like any other, or its project could never move.
        let is_connected = |id| {
            self.engine(id)
                .is_some_and(|engine| engine.state == EngineState::Connected)
        };
        member.is_some_and(|one| one.is_prepared && !one.leaving && is_connected(one.engine))
            && self.waits_for_port(pool, number)
    }

    /// The number of a pool's prepared container.
    pub(crate) fn prepared_member(&self, pool: &Pool) -> Option<u64> {
        pool.staying().find(|number| self.is_prepared(pool, *number))
    }

    /// Whether the container for a spec only waits for the agent's old container to be removed.
    pub(crate) fn has_prepared_container(&self, spec: &AgentSpec) -> bool {
        let key = (spec.has_host_port() || spec.keeps_address())
            .then(|| spec.image_key())
            .flatten();
        let pool = key.and_then(|key| self.image_pool(&key));
        pool.is_some_and(|pool| self.prepared_member(pool).is_some())
    }
}
