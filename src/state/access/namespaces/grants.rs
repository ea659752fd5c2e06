//! Ends the grants that an admin withdraws from a namespace.
//!
//! A spec may hold a value that its namespace's settings never allowed, because a token of the whole cluster deployed it or because the
//! agent is older than the namespace. Such a value stays in effect. So the settings alone cannot decide a use, and each agent records
//! the grants that were taken from it in `Agent::withdrawn`. That list covers its history too, which an automatic revert may restore.
//!
//! The spec itself is never changed, so allowing a grant again restores it. Each use checks the list:
//!
//! | grant | while it is withdrawn |
//! |---|---|
//! | reach | the hub, the proxy and links see the spec without those entries, and `depends_on` ignores them |
//! | host | the gateway does not serve it, and another agent may take it |
//! | priority | the namespace's `max_priority` applies |
//! | user | the replicas stop, and no filter accepts a container for them |

use std::{collections::BTreeSet, sync::Arc};

use super::owned;
use crate::{
    State,
    model::{
        Agent, AgentId, AgentSpec, Namespace, NamespaceGrant,
        hub::{CLUSTER_TOKEN, MailboxId},
    },
};

const USER_WITHDRAWN: &str = "its user was withdrawn from its namespace";

/// A value of an agent or an inbox that the settings of its namespace do not allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excess {
    /// The agent's name, or `inbox:NAME`.
    pub object: String,
    /// The field of the namespace's settings.
    pub setting: &'static str,
    pub value: String,
    /// False if it has been withdrawn.
    pub in_effect: bool,
}

impl State {
    /// Withdraws the grants that only the `old` settings allow, and restores those that the `new` ones allow. `new` is `None` for a
    /// deleted namespace, which limits nothing.
    pub(super) fn follow_settings(&mut self, old: &Namespace, new: Option<&Namespace>) {
        if !self.is_v4() {
            return;
        }
        let is_allowed = |grant: &NamespaceGrant| new.is_none_or(|new| new.allows(grant));
        let is_taken = |grant: &NamespaceGrant| old.allows(grant) && !is_allowed(grant);
        let agents = owned(&self.index.agent_names, &old.name, None).filter_map(|(_, id)| self.agent(*id));
        for agent in agents.cloned().collect::<Vec<_>>() {
            let specs = agent.history.iter().map(|past| &past.spec).chain([&agent.spec]);
            let mut grants: BTreeSet<_> = specs.flat_map(|spec| spec.namespace_grants()).collect();
            grants.retain(|grant| {
                is_taken(grant)
                    || agent.withdrawn.contains(grant) && (!is_allowed(grant) || self.is_held(&agent, grant))
            });
            self.set_withdrawn(&agent, grants.into_iter().collect());
        }
        // An inbox has no spec that could bring a subscription back.
        let inboxes: Vec<_> = self.inboxes_of(&old.name).map(|(id, _)| id.clone()).collect();
        for id in inboxes {
            self.end_subscriptions(&id, |topics| is_taken(&NamespaceGrant::reach(topics.as_str())));
        }
    }

    /// Restores the withdrawn grants that an accepted update has added to the `earlier` spec, or that are allowed by now. Only a token
    /// of the whole cluster can add one that is not allowed. An update that merely keeps such a grant does not restore it.
    pub(crate) fn restore_added_grants(&mut self, id: AgentId, earlier: &AgentSpec) {
        let Some(agent) = self.agent(id).filter(|one| !one.withdrawn.is_empty()).cloned() else {
            return;
        };
        let (before, after) = (earlier.namespace_grants(), agent.spec.namespace_grants());
        let namespace = self.namespace_of(&agent.spec.name);
        let remaining = agent.withdrawn.iter().filter(|grant| {
            let is_added = after.contains(grant) && !before.contains(grant);
            let is_allowed = namespace.is_none_or(|one| one.allows(grant));
            !(is_added || is_allowed) || self.is_held(&agent, grant)
        });
        let remaining = remaining.cloned().collect();
        self.set_withdrawn(&agent, remaining);
    }

    /// Whether a grant is a host that another agent has taken.
    fn is_held(&self, agent: &Agent, grant: &NamespaceGrant) -> bool {
        matches!(grant, NamespaceGrant::Host(host) if self.index.hosts.get(host).is_some_and(|id| *id != agent.id))
    }

    fn set_withdrawn(&mut self, known: &Agent, withdrawn: Box<[NamespaceGrant]>) {
        if withdrawn == known.withdrawn {
            return;
        }
        self.change_agent(known.id, |agent| agent.withdrawn = withdrawn);
        let Some(agent) = self.agent(known.id) else { return };
        // A replica that has ended has no process, and stopping its placement would run it again.
        let stopped = self.placements_of(agent.id).filter(|one| {
            let user = agent
                .spec_of(one.generation)
                .and_then(|spec| spec.user.as_deref());
            !one.is_terminal() && user.is_some_and(|user| agent.has_lost_user(user))
        });
        for placement in stopped.cloned().collect::<Vec<_>>() {
            self.stop_placement(&placement, USER_WITHDRAWN);
        }
    }

    /// An agent's spec as it is in effect: without the withdrawn reach, hosts and priority.
    pub fn granted_spec(&self, agent: &Agent) -> Arc<AgentSpec> {
        if agent.withdrawn.is_empty() {
            return agent.spec.clone();
        }
        let mut spec = agent.spec_without_withdrawn();
        spec.priority = self.granted_priority(&agent.spec);
        Arc::new(spec)
    }

    /// The priority that is in effect for an agent's spec.
    pub(crate) fn granted_priority(&self, spec: &AgentSpec) -> u16 {
        let limit = self.namespace_of(&spec.name).map(|one| one.spec.max_priority);
        let is_withdrawn = || {
            let agent = self.find_agent(&spec.name);
            agent.is_some_and(|one| one.withdrawn.contains(&NamespaceGrant::Priority(spec.priority)))
        };
        limit
            .filter(|limit| spec.priority > *limit && is_withdrawn())
            .unwrap_or(spec.priority)
    }

    /// The values of a namespace's agents and inboxes that its settings do not allow, by name.
    pub fn excesses(&self, namespace: &Namespace) -> Vec<Excess> {
        let mut all = Vec::new();
        for (_, id) in owned(&self.index.agent_names, &namespace.name, None) {
            let Some(agent) = self.agent(*id) else { continue };
            let (name, grants) = (agent.spec.name.as_str(), agent.spec.namespace_grants());
            all.extend(excessive_grants(namespace, name, grants, &agent.withdrawn));
            let containers = self.placements_of(*id).filter(|one| one.takes_room());
            let outside = containers
                .filter_map(|one| self.container(one.container))
                .filter(|one| self.excluding_term(namespace, one).is_some());
            let outside: BTreeSet<_> = outside.map(|one| one.name.as_str()).collect();
            all.extend(outside.into_iter().map(|container| Excess {
                object: name.to_owned(),
                setting: "containers",
                value: container.to_owned(),
                in_effect: true,
            }));
        }
        for (id, inbox) in self.inboxes_of(&namespace.name) {
            let MailboxId::Inbox(name) = id else { continue };
            let topics = inbox.subscriptions();
            let grants = topics.map(|one| NamespaceGrant::reach(one.as_str())).collect();
            all.extend(excessive_grants(namespace, &format!("inbox:{name}"), grants, &[]));
        }
        all
    }
}

fn excessive_grants(
    namespace: &Namespace,
    object: &str,
    grants: Vec<NamespaceGrant>,
    withdrawn: &[NamespaceGrant],
) -> Vec<Excess> {
    // Without this reach, a subscriber gets only its own namespace's events.
    let events = NamespaceGrant::reach(CLUSTER_TOKEN);
    let mut grants = BTreeSet::from_iter(grants);
    grants.retain(|grant| withdrawn.contains(grant) || !namespace.allows(grant) && *grant != events);
    let excess = |grant: &NamespaceGrant| {
        let (setting, value) = grant.setting();
        Excess {
            object: object.to_owned(),
            setting,
            value,
            in_effect: !withdrawn.contains(grant),
        }
    };
    grants.iter().map(excess).collect()
}
