//! Keeps namespaces apart in the containers that pools create.
//!
//! The first agent that is placed in such a container decides its *tenant*: that agent's namespace, or else all agents outside
//! namespaces. The tenant stays until the container is removed, because processes leave files and logs behind. Nothing is recorded
//! in a cluster without namespaces, or for the containers of a service, which have only one agent anyway.
//!
//! A tenant moves no replica. One that shares a container leaves it the next time that it is replaced.

use std::sync::Arc;

use crate::{
    State,
    model::{
        AgentId, Container, ContainerId, HostInfo, MACHINE_KEY, Namespace, NamespaceName, POOL_LABEL,
        Placement, Scope, split_image_key,
    },
};

fn needs_tenant(container: &Container) -> bool {
    container.labels.engine.get(POOL_LABEL).is_some() && container.reserved_service().is_none()
}

impl State {
    /// Whether a container takes the agents of a namespace or, with `None`, those outside all namespaces.
    pub(crate) fn admits_tenant(&self, container: ContainerId, namespace: Option<&NamespaceName>) -> bool {
        let tenant = self.tenants.get(&container);
        tenant.is_none_or(|tenant| tenant.as_ref() == namespace)
    }

    /// The namespaces whose selector also applies to running replicas. There are none before version 4.
    pub(crate) fn namespaces_with_selector(&self) -> impl Iterator<Item = &Arc<Namespace>> {
        let all = self.namespaces.values();
        all.filter(move |one| self.is_v4() && !one.spec.containers.is_empty())
    }

    /// Whether a selector of a namespace may require a replica to move.
    pub(crate) fn has_namespace_selectors(&self) -> bool {
        self.namespaces_with_selector().next().is_some()
    }

    /// The first term of a namespace's selector that a container does not meet.
    pub fn excluding_term<'a>(&self, namespace: &'a Namespace, container: &Container) -> Option<&'a str> {
        self.failing_term(namespace, container.reserved_image().is_some(), |key| {
            container.fact(key)
        })
    }

    /// The first term of a namespace's selector that fails for these facts.
    ///
    /// The container of an image has one tenant anyway, and has the labels of the image policy, which all namespaces share. So only
    /// the terms about its machine apply to it.
    pub(crate) fn failing_term<'a, T: AsRef<str>>(
        &self,
        namespace: &'a Namespace,
        is_for_image: bool,
        fact: impl Fn(&str) -> Option<T>,
    ) -> Option<&'a str> {
        let skips_labels = is_for_image && self.is_v4();
        let applies = |key: &str| {
            !skips_labels || key == MACHINE_KEY || key.starts_with("cap.") || HostInfo::decides(key)
        };
        namespace.spec.containers.failing_among(applies, fact)
    }

    /// Whether a container is closed to some namespace.
    pub(crate) fn has_tenant(&self, container: ContainerId) -> bool {
        self.tenants.contains_key(&container)
    }

    /// Whether a placement would close a container to other namespaces.
    pub(crate) fn awaits_tenant(&self, container: &Container) -> bool {
        !self.namespaces.is_empty() && needs_tenant(container) && !self.has_tenant(container.id)
    }

    /// Records the tenant of a container in which an agent is being placed.
    pub(crate) fn claim_container(&mut self, agent: AgentId, id: ContainerId) {
        if !self.namespaces.is_empty() && self.container(id).is_some_and(|one| self.awaits_tenant(one)) {
            let namespace = self
                .agent(agent)
                .and_then(|one| self.namespace_of(&one.spec.name));
            let tenant = namespace.map(|one| one.name.clone());
            self.tenants.insert(id, tenant);
        }
    }

    /// Gives a new namespace the containers that hold only its agents.
    pub(super) fn capture_containers(&mut self, namespace: &NamespaceName) {
        let is_own = |one: &Arc<Placement>| {
            self.agent(one.replica.agent)
                .is_some_and(|agent| namespace.owns(&agent.spec.name))
        };
        let mut found = Vec::new();
        for container in self.containers.values().filter(|one| needs_tenant(one)) {
            let (id, is_used) = (container.id, self.placed(container.id).is_some());
            if is_used && self.placements_in(id).all(is_own) {
                found.push((id, Some(namespace.clone())));
            } else if self.namespaces.len() == 1 && (is_used || !container.waits_for_runner()) {
                // Before the first namespace, any agent may have run there.
                found.push((id, None));
            }
        }
        for (id, tenant) in found {
            self.tenants.insert(id, tenant);
        }
    }

    /// Gives the containers of a deleted namespace to the agents outside all namespaces, which now include its own.
    pub(super) fn release_containers(&mut self, namespace: &NamespaceName) {
        if self.namespaces.is_empty() {
            self.tenants.clear();
        }
        for (id, tenant) in self.tenants.clone() {
            if tenant.as_ref() == Some(namespace) {
                self.tenants.insert(id, None);
            }
        }
    }

    /// Whether a scope may learn of a container. The name and the image of a pool's container can reveal its agents.
    pub fn shows_container(&self, scope: &Scope, container: &Container) -> bool {
        if scope.is_cluster() {
            return true;
        }
        let is_covered = |id: AgentId| self.agent(id).is_some_and(|one| scope.covers(&one.spec.name));
        if let Some(service) = container.reserved_service() {
            return service
                .split_once(':')
                .is_some_and(|(agent, _)| scope.covers(agent));
        }
        match (self.tenants.get(&container.id), container.reserved_image()) {
            (Some(Some(tenant)), _) => scope.namespaces().contains(tenant),
            (Some(None), _) => self
                .placements_in(container.id)
                .any(|one| is_covered(one.replica.agent)),
            (None, Some(image)) => self.index.image_users.iter().any(|(key, users)| {
                split_image_key(key).0 == image && users.iter().any(|id| is_covered(*id))
            }),
            (None, None) => true,
        }
    }
}
